//! Traces, as a receiver built on OpenTelemetry's own schemas gets them.

use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;

use ringfort_testkit::binary::workspace_dir;
use ringfort_testkit::certificates::Authority;
use ringfort_testkit::command_line::{Target, executable, finish};
use ringfort_testkit::http::Request;
use ringfort_testkit::{
    Cluster, Process, RedisClient, Router, Server, ServerOptions, ShimOptions, free_ports, node_id,
    wait_until,
};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(60);
const CALLER: &str = "00f067aa0ba902b7";

fn python() -> Command {
    Command::new(std::env::var_os("RINGFORT_TEST_PYTHON").unwrap_or_else(|| "python3".into()))
}

fn script(arguments: &[&str]) -> Command {
    let mut command = python();
    command
        .arg(workspace_dir().unwrap().join("testing/system/tests/command_line/traces/receiver.py"))
        .args(arguments);
    command.env("GRPC_VERBOSITY", "NONE");
    command
}

fn trace_id(number: u128) -> String {
    format!("{number:032x}")
}

fn traceparent(number: u128, flags: &str) -> String {
    format!("00-{}-{CALLER}-{flags}", trace_id(number))
}

struct Receiver {
    process: Process,
    port: u16,
    _home: tempfile::TempDir,
}

impl Receiver {
    fn start(protocol: &str, files: &[&str]) -> Self {
        Self::at(free_ports(1).unwrap()[0], protocol, files)
    }

    fn at(port: u16, protocol: &str, files: &[&str]) -> Self {
        let found = python().args(["-c", "import grpc, opentelemetry.proto"]).output();
        assert!(
            found.is_ok_and(|output| output.status.success()),
            "set RINGFORT_TEST_PYTHON to a Python with examples/python/requirements-dev.txt"
        );
        let (home, mut command) =
            (tempfile::tempdir().unwrap(), script(&[protocol, &port.to_string()]));
        command.args(files);
        let process = Process::start(command, &home.path().join("spans")).unwrap();
        wait_until("the receiver", TIMEOUT, || {
            Ok(process.log_text().contains("listening").then_some(()))
        })
        .unwrap();
        Self { process, port, _home: home }
    }

    /// Has a server send it only what its callers have sampled, and what fails.
    fn configure(&self, options: ServerOptions) -> ServerOptions {
        let options =
            options.binary(executable()).set("tracing.sample", "0").set("tracing.slow", "60s");
        options.set("tracing.endpoint", &format!("http://127.0.0.1:{}", self.port))
    }

    fn spans(&self, trace: &str) -> Vec<Value> {
        let text = self.process.log_text();
        let spans = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        spans.filter(|span| span["trace"] == trace).collect()
    }

    /// Waits for a span with this name in a trace, and for all its ancestors. Returns them, from the one below the caller's on.
    fn await_path(&self, trace: &str, name: &str) -> Vec<Value> {
        let path = || {
            let spans = self.spans(trace);
            let mut path = vec![spans.iter().find(|span| span["name"] == name)?.clone()];
            while !["", CALLER].contains(&path[0]["parent"].as_str()?) {
                path.insert(0, spans.iter().find(|span| span["id"] == path[0]["parent"])?.clone());
            }
            Some(path)
        };
        let found = wait_until(name, TIMEOUT, || Ok(path()));
        found.unwrap_or_else(|error| panic!("{error}: {}", self.process.log_tail()))
    }
}

fn names(path: &[Value]) -> Vec<String> {
    let name = |span: &Value| {
        let is_router = span["resource"]["service.name"] == "ringfort-router";
        let process = if is_router {
            "router"
        } else {
            span["resource"]["service.instance.id"].as_str().unwrap()
        };
        format!("{process}:{}", span["name"].as_str().unwrap())
    };
    path.iter().map(name).collect()
}

fn put(server: &Server, key: &str, traceparent: &str) -> u16 {
    let headers =
        [("traceparent", traceparent), ("tracestate", "vendor=1"), ("tracestate", "other=2")];
    let request = Request {
        method: "PUT",
        target: &format!("/v1/kv/{key}"),
        headers: &headers,
        body: b"the-value",
    };
    server.client().send(&request).unwrap().status
}

fn metric(server: &Server, name: &str) -> u64 {
    let text = server.client().get("/metrics").unwrap().text();
    text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok()).unwrap()
}

#[test]
#[ignore = "needs Python with the packages for OpenTelemetry"]
fn a_put_through_a_router_and_three_nodes_is_one_trace_below_the_callers_span() {
    let receiver = Receiver::start("grpc", &[]);
    let cluster = Cluster::start(3, 3, |_, options| receiver.configure(options)).unwrap();
    let router = Router::start(&cluster.ports(), |options| receiver.configure(options)).unwrap();
    let mut next = 0;
    // A put may meet an election, or a map that is out of date.
    let mut traced = |server: &Server, length: usize| {
        let attempt = || {
            next += 1;
            let is_done = put(server, &format!("the-key-{next}"), &traceparent(next, "01")) == 200;
            Ok(is_done
                .then(|| receiver.await_path(&trace_id(next), "apply"))
                .filter(|path| path.len() == length))
        };
        wait_until("a trace of this length", TIMEOUT, attempt).unwrap()
    };
    let path = traced(&router, 4);
    let leader = path[2]["resource"]["service.instance.id"].as_str().unwrap();
    assert_eq!(
        names(&path),
        [
            "router:put".into(),
            "router:forward".into(),
            format!("{leader}:put"),
            format!("{leader}:apply")
        ]
    );
    assert_eq!(path[0]["parent"], CALLER);
    let trace = path[0]["trace"].as_str().unwrap();
    for stage in ["queue", "log_sync", "replicate"] {
        let span = receiver.await_path(trace, stage).remove(3);
        assert!(
            span["start"].as_u64() >= path[2]["start"].as_u64()
                && span["state"] == "vendor=1,other=2",
            "{span}"
        );
    }
    let attributes = &path[2]["attributes"];
    assert_eq!(
        [&attributes["db.system.name"], &attributes["db.operation.name"]],
        ["ringfort", "put"]
    );

    let path = traced(cluster.node(0), 4);
    let leader = path[2]["resource"]["service.instance.id"].as_str().unwrap();
    assert_eq!(names(&path[..2]), ["n0:put", "n0:forward"]);
    assert!(
        leader != node_id(0) && path[1]["attributes"]["ringfort.waited_for"] == leader,
        "{path:?}"
    );

    finish(script(&["put", &router.port().to_string(), &traceparent(1_000, "01")]), b"").exits(0);
    assert_eq!(
        receiver.await_path(&trace_id(1_000), "apply")[0]["attributes"]["rpc.method"],
        "ringfort.v1.KV/Put"
    );
    let all = receiver.process.log_text();
    assert!(!all.contains("the-key") && !all.contains("the-value"), "{all}");
}

#[test]
#[ignore = "needs Python with the packages for OpenTelemetry"]
fn a_late_redis_command_is_listed_with_its_trace() {
    let (receiver, port) = (Receiver::start("grpc", &[]), free_ports(1).unwrap()[0]);
    let target = Target::with(|options| {
        let options = receiver.configure(options).set("tracing.slow", "20ms");
        let options = options.set("listen.redis", &format!("127.0.0.1:{port}"));
        options.shim(ShimOptions { sync_delay_us: 100_000, ..ShimOptions::default() })
    });
    assert_eq!(RedisClient::connect(port, None).unwrap().call("LPUSH list a").unwrap(), ":1");
    let report = target.server.client().get("/v1/diagnostics").unwrap().json();
    let mut slowest = report["requests"]["slowest"].as_array().unwrap().iter();
    let request = slowest.find(|it| it["protocol"] == "redis" && it["status"] == 200).unwrap();
    let path = receiver.await_path(request["trace_id"].as_str().unwrap(), "log_sync");
    assert_eq!(path[0]["attributes"]["db.operation.name"], "lpush");
}

#[test]
#[ignore = "needs Python with the packages for OpenTelemetry"]
fn late_and_failed_requests_are_traced_without_a_sample() {
    let receiver = Receiver::start("grpc", &[]);
    let mut target = Target::with(|options| {
        let options =
            receiver.configure(options).set("tracing.slow", "20ms").set("tracing.keys", "true");
        options.shim(ShimOptions { sync_delay_us: 100_000, ..ShimOptions::default() })
    });
    assert_eq!(put(&target.server, "slow", &traceparent(1, "00")), 200);
    let path = receiver.await_path(&trace_id(1), "log_sync");
    assert!(
        path[1]["end"].as_u64().unwrap() - path[1]["start"].as_u64().unwrap() >= 100_000_000,
        "{path:?}"
    );
    assert_eq!(
        [&path[0]["attributes"]["ringfort.slowest_stage"], &path[0]["attributes"]["ringfort.key"]],
        ["log_sync", "slow"]
    );

    assert!(target.server.terminate().unwrap().success());
    target.server.restart_with(|options| options.set("tracing.slow", "60s")).unwrap();
    assert_eq!(put(&target.server, "ordinary", &traceparent(2, "00")), 200);
    let headers = [("traceparent", &*traceparent(3, "00")), ("Ringfort-Timeout-Ms", "10")];
    let late = Request { method: "PUT", target: "/v1/kv/late", headers: &headers, body: b"" };
    assert_eq!(target.server.client().send(&late).unwrap().status, 504);
    // A stop exports what still waits.
    assert!(target.server.terminate().unwrap().success());
    let failed = receiver.await_path(&trace_id(3), "put").remove(0);
    assert!(failed["attributes"]["error.type"] == "timeout" && failed["error"] != "", "{failed}");
    assert_eq!(receiver.spans(&trace_id(2)), Vec::<Value>::new());
}

#[test]
#[ignore = "needs Python with the packages for OpenTelemetry"]
fn a_read_from_the_disk_is_a_span() {
    let receiver = Receiver::start("grpc", &[]);
    let target = Target::with(|options| {
        receiver.configure(options).set("storage.engine", "lsm").set("storage.cache_bytes", "16MiB")
    });
    let (mut client, value) = (target.server.client(), vec![7; 1 << 20]);
    for number in 0..48 {
        let put =
            || Ok((client.put(&format!("large/{number}"), &value)?.status == 200).then_some(()));
        wait_until("a put", TIMEOUT, put).unwrap();
    }
    let mut client = client.with_header("traceparent", &traceparent(1, "01"));
    for number in 0..48 {
        assert_eq!(client.get(&format!("/v1/kv/large/{number}")).unwrap().body.len(), value.len());
    }
    assert_eq!(names(&receiver.await_path(&trace_id(1), "read_disk")), ["a:get", "a:read_disk"]);
}

#[test]
#[ignore = "needs Python with the packages for OpenTelemetry"]
fn the_standard_variables_reach_a_collector_with_mutual_tls_over_both_protocols() {
    let authority = Authority::new().unwrap();
    let (server, own) = (authority.sign_server().unwrap(), authority.sign_user("a").unwrap());
    let [cert, key, ca, own_cert, own_key] =
        [&server.cert, &server.key, &server.ca, &own.cert, &own.key]
            .map(|path| path.to_str().unwrap());
    for (served, protocol) in [("grpc", "grpc"), ("http", "http/protobuf")] {
        let receiver = Receiver::start(served, &[cert, key, ca]);
        let endpoint = format!("https://127.0.0.1:{}", receiver.port);
        let variables = [
            ("OTEL_EXPORTER_OTLP_ENDPOINT", &*endpoint),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", protocol),
            ("OTEL_EXPORTER_OTLP_CERTIFICATE", ca),
            ("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE", own_cert),
            ("OTEL_EXPORTER_OTLP_CLIENT_KEY", own_key),
            ("OTEL_EXPORTER_OTLP_HEADERS", "tenant=blue%20team"),
            ("OTEL_EXPORTER_OTLP_COMPRESSION", "gzip"),
            ("OTEL_SERVICE_NAME", "store"),
            ("OTEL_RESOURCE_ATTRIBUTES", "service.name=other,deployment.environment.name=test"),
        ];
        let target = Target::with(|options| {
            variables
                .iter()
                .fold(options, |options, (name, value)| options.environment(name, value))
        });
        let mut command = target.command(&["kv", "put", "k", "v"]);
        command.env("TRACEPARENT", traceparent(1, "01"));
        finish(command, b"").exits(0);
        let span = receiver.await_path(&trace_id(1), "apply").remove(0);
        let shown = [
            &span["tenant"],
            &span["resource"]["service.name"],
            &span["resource"]["deployment.environment.name"],
        ];
        assert_eq!(shown, ["blue team", "store", "test"]);
    }
}

#[test]
#[ignore = "needs Python with the packages for OpenTelemetry"]
fn a_collector_that_hangs_costs_no_request_and_is_visible_until_it_is_back() {
    let port = free_ports(1).unwrap()[0];
    let hanging = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let target = Target::with(|options| {
        options
            .set("tracing.endpoint", &format!("http://127.0.0.1:{port}"))
            .set("tracing.sample", "1")
            .set("tracing.timeout", "2s")
    });
    let mut client = target.server.client();
    // More than the queue holds.
    for _ in 0..6_000 {
        assert_eq!(client.get("/v1/kv/absent").unwrap().status, 404);
    }
    let logged = |text: &str| {
        wait_until(text, TIMEOUT, || Ok(target.server.log_text().contains(text).then_some(())))
            .unwrap();
    };
    logged("traces_lost");
    assert!(
        metric(&target.server, "ringfort_traces_dropped_total") > 0
            && metric(&target.server, "ringfort_traces_failing") == 1
    );
    assert!(target.run(&["cluster", "status"]).exits(0).text().contains("traces are lost"));
    assert!(
        target
            .run(&["doctor"])
            .exits(1)
            .text()
            .contains(&format!("the collector at http://127.0.0.1:{port}"))
    );
    drop(hanging);
    let _receiver = Receiver::at(port, "grpc", &[]);
    let is_exported = || {
        client.get("/v1/kv/absent")?;
        Ok((metric(&target.server, "ringfort_traces_exported_total") > 0).then_some(()))
    };
    wait_until("an export", TIMEOUT, is_exported).unwrap();
}

#[test]
#[ignore = "needs Python with the packages for OpenTelemetry"]
fn spans_that_the_collector_rejects_are_counted_and_logged_over_both_protocols() {
    for (served, protocol) in [("grpc", "grpc"), ("http", "http/protobuf")] {
        let receiver = Receiver::start(served, &[]);
        let target = Target::with(|options| {
            let options = receiver.configure(options).set("tracing.protocol", protocol);
            options.environment("OTEL_EXPORTER_OTLP_HEADERS", "tenant=over-quota")
        });
        assert_eq!(put(&target.server, "k", &traceparent(1, "01")), 200);
        let is_logged = || Ok(target.server.log_text().contains("quota used up").then_some(()));
        wait_until("the collector's reason", TIMEOUT, is_logged).unwrap();
        let count = |name: &str| metric(&target.server, &format!("ringfort_traces_{name}"));
        assert_eq!((count("exported_total"), count("failing")), (0, 1));
        assert!(count("dropped_total") > 0 && count("rejected_spans_total") > 0);
        assert!(target.run(&["doctor"]).exits(1).text().contains("quota used up"));
    }
}

#[test]
fn variables_that_cannot_be_used_do_not_keep_a_node_from_serving() {
    let target = Target::with(|options| {
        let options = options.environment("OTEL_EXPORTER_OTLP_ENDPOINT", "https://127.0.0.1:1");
        options
            .environment("OTEL_EXPORTER_OTLP_CERTIFICATE", "missing.pem")
            .environment("OTEL_TRACES_SAMPLER", "xray")
    });
    target.run(&["kv", "put", "k", "v"]).exits(0);
    assert!(target.run(&["doctor"]).exits(1).text().contains("missing.pem cannot be read"));
    assert!(target.server.log_text().contains("OTEL_TRACES_SAMPLER is ignored"));
    let set = ["--set", "tracing.endpoint=https://127.0.0.1:1", "--set", "tracing.ca=missing.pem"];
    target
        .run(&[&["server"], &set[..]].concat())
        .exits(2)
        .says("tracing.ca: missing.pem cannot be read");
}
