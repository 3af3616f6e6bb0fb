//! What real buckets do, against a server on loopback.

mod proof;
mod server;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;

use super::transport::PART_BYTES;
use super::{Bucket, Settings};
use crate::target::{Store, Stored};
use crate::{Error, Target};
use server::{Call, Fault, Request, Server};

const KEY: &str = "p/one.rfb";
const SMALL: usize = 10_000;
/// An upload of two parts.
const LARGE: usize = PART_BYTES + 100;
/// The sizes of both kinds of upload, and the call that makes the object appear.
const COMMITS: [(usize, Call); 2] = [(SMALL, Call::Put), (LARGE, Call::Complete)];

fn try_open(server: &Server, variables: &[(&str, &str)]) -> Result<Target, String> {
    let endpoint = format!("http://{}", server.address);
    let usual = [("ACCESS_KEY_ID", "a"), ("SECRET_ACCESS_KEY", "b"), ("ENDPOINT_URL", &endpoint)];
    let all = usual.iter().chain(variables);
    let settings =
        Settings::read(all.map(|(name, value)| (format!("AWS_{name}"), (*value).into())), false)?;
    let target = Target {
        activity: crate::Activity::default(),
        store: Store::S3(Bucket::new("bucket", "p", settings)?),
        file: None,
    };
    Ok(target.retrying_for(Duration::from_secs(20)))
}

fn open(server: &Server) -> Target {
    try_open(server, &[]).unwrap()
}

fn content(bytes: usize) -> Vec<u8> {
    let mut content = b"a period of 23 letters ".repeat(bytes / 23 + 1);
    content.truncate(bytes);
    content
}

fn stored(name: &str, bytes: usize) -> Stored {
    Stored { path: name.into(), bytes: bytes as u64 }
}

async fn write(target: &Target, bytes: usize, is_new_name: bool) -> Result<(), Error> {
    let mut sink = target.create(Path::new("one.rfb"), is_new_name).await?;
    for piece in content(bytes).chunks(1 << 20) {
        sink.write(piece.into()).await?;
    }
    sink.finish().await
}

async fn read(target: &Target, name: &str, bytes: usize) -> Result<Vec<u8>, Error> {
    let mut out = Vec::new();
    target.read(&stored(name, bytes))?.read(bytes + 1, &mut out).await?;
    Ok(out)
}

/// Writes an object, and checks that the server has all of it and no incomplete upload.
async fn assert_written(server: &Server, target: &Target, bytes: usize) {
    write(target, bytes, false).await.unwrap();
    target.settle().await;
    let mut state = server.state();
    assert!(state.objects.remove(KEY) == Some(content(bytes)) && state.uploads.is_empty());
}

fn first(call: Call, fault: Fault) -> Server {
    Server::start(move |request, _| (request.call == call && request.earlier == 0).then_some(fault))
}

fn is_upload(request: &Request) -> bool {
    matches!(request.call, Call::Put | Call::Part | Call::Complete)
}

#[tokio::test]
async fn uploads_have_the_signed_checksum_that_object_lock_requires() {
    for (variables, header) in
        [(&[][..], "content-md5"), (&[("CHECKSUM_ALGORITHM", "sha256")], "x-amz-checksum-sha256")]
    {
        let server = Server::start(move |request, _| {
            let lacks_checksum = matches!(request.call, Call::Put | Call::Part)
                && !request.headers["authorization"].contains(header);
            lacks_checksum.then_some(Fault::Refuse(400, "InvalidRequest"))
        });
        for bytes in [SMALL, LARGE] {
            assert_written(&server, &try_open(&server, variables).unwrap(), bytes).await;
        }
    }
}

#[tokio::test]
async fn a_refused_safeguard_is_dropped_once_and_the_other_stays() {
    for (refused, kept, fault) in [
        ("if-none-match", "content-md5", Fault::Refuse(501, "NotImplemented")),
        ("content-md5", "if-none-match", Fault::Refuse(400, "InvalidArgument")),
    ] {
        let server = Server::start(move |request, _| {
            (is_upload(request) && request.headers.contains_key(refused)).then_some(fault)
        });
        let target = open(&server);
        assert_written(&server, &target, LARGE).await;
        assert_written(&server, &target, SMALL).await;
        server.state().requests.clear();
        assert_written(&server, &target, SMALL).await;
        assert_eq!(server.count(Call::Put), 1);
        assert!(server.state().requests.last().unwrap().headers.contains_key(kept));
    }
}

#[tokio::test]
async fn a_refusal_for_another_reason_drops_no_safeguard() {
    let server = Server::start(|request, _| {
        (request.call == Call::Put && request.earlier < 4)
            .then_some(Fault::Refuse(400, "InvalidArgument"))
    });
    let target = open(&server);
    assert!(write(&target, SMALL, true).await.unwrap_err().to_string().contains("InvalidArgument"));
    assert_written(&server, &target, SMALL).await;
    let headers = server.state().requests.pop().unwrap().headers;
    assert!(headers.contains_key("content-md5") && headers.contains_key("if-none-match"));
}

#[tokio::test]
async fn an_object_that_appears_at_the_last_moment_is_neither_replaced_nor_taken_for_ours() {
    for (bytes, commit) in COMMITS {
        // Only the content tells the two objects apart.
        let server = Server::start(move |request, state| {
            (request.call == commit && request.earlier == 0).then(|| {
                state.objects.insert(KEY.into(), vec![0; bytes]);
                Fault::LoseAnswer
            })
        });
        let target = open(&server);
        let error = write(&target, bytes, false).await.unwrap_err().to_string();
        assert!(error.contains("created by another process"), "{error}");
        target.settle().await;
        let state = server.state();
        assert!(state.objects[KEY] == vec![0; bytes] && state.uploads.is_empty());
    }
}

#[tokio::test]
async fn a_lost_answer_to_the_commit_is_survived() {
    for (bytes, commit) in COMMITS {
        let server = first(commit, Fault::LoseAnswer);
        assert_written(&server, &open(&server), bytes).await;
        assert_eq!((server.count(commit), server.count(Call::Abort)), (2, 0));
    }
}

#[tokio::test]
async fn a_user_who_may_only_put_survives_a_lost_answer() {
    let server = Server::start(|request, _| match request.call {
        Call::Put => (request.earlier == 0).then_some(Fault::LoseAnswer),
        _ => Some(Fault::Refuse(403, "AccessDenied")),
    });
    write(&open(&server), SMALL, true).await.unwrap();
    assert!(server.state().objects[KEY] == content(SMALL));
}

#[tokio::test]
async fn an_upload_that_the_server_has_discarded_fails() {
    let server = first(Call::Complete, Fault::Refuse(404, "NoSuchUpload"));
    let error = write(&open(&server), LARGE, true).await.unwrap_err().to_string();
    assert!(error.contains("NoSuchUpload"), "{error}");
}

#[tokio::test]
async fn transient_refusals_are_retried() {
    for (bytes, call, status, code) in [
        (SMALL, Call::Put, 400, "RequestTimeout"),
        (SMALL, Call::Put, 409, "ConditionalRequestConflict"),
        (SMALL, Call::Put, 503, "SlowDown"),
        (LARGE, Call::Part, 400, "RequestTimeout"),
        (LARGE, Call::Complete, 200, "InternalError"),
    ] {
        let server = first(call, Fault::Refuse(status, code));
        assert_written(&server, &open(&server), bytes).await;
    }
}

#[tokio::test]
async fn a_request_that_makes_progress_outlasts_every_timeout() {
    // A part takes more than 6 s, which is longer than the most patience for bytes in buffers.
    let server = Server::start(|_, _| Some(Fault::Slow(Duration::from_millis(50))));
    let target = try_open(&server, &[("TIMEOUT", "1200ms")]).unwrap().retrying_for(Duration::ZERO);
    write(&target, LARGE, true).await.unwrap();
    assert!(read(&target, "one.rfb", LARGE).await.unwrap() == content(LARGE));
    assert_eq!((server.count(Call::Part), server.count(Call::Get)), (2, 2));
}

#[tokio::test]
async fn a_stalled_request_is_retried_even_if_it_has_outlasted_the_retry_timeout() {
    for (call, fault) in
        [(Call::Put, Fault::Silence), (Call::Get, Fault::Silence), (Call::Get, Fault::Stall)]
    {
        let server = first(call, fault);
        let target = try_open(&server, &[("TIMEOUT", "600ms")]).unwrap();
        let target = target.retrying_for(Duration::from_millis(300));
        write(&target, SMALL, true).await.unwrap();
        assert!(read(&target, "one.rfb", SMALL).await.unwrap() == content(SMALL));
        assert_eq!(server.count(call), 2);
    }
}

#[tokio::test]
async fn foreign_names_do_not_fail_a_listing() {
    let server = Server::start(|_, _| None);
    let foreign =
        ["p/", "p//x.rfb", "p/../x.rfb", "p/.", "p/\0.rfb", "p/a\nb.rfb", "p/\t/x", "p/x.rfb/"];
    for key in foreign.into_iter().chain(["p/a&b.rfb", "p/z.rfb"]) {
        server.state().objects.insert(key.into(), content(7));
    }
    let files = open(&server).files(Path::new("")).await.unwrap();
    assert_eq!(files, [stored("a&b.rfb", 7), stored("z.rfb", 7)]);
}

#[tokio::test]
async fn the_fault_of_one_object_is_told_from_that_of_the_bucket_without_retries() {
    for (status, code, is_one_object, hint) in [
        (403, "InvalidObjectState", true, "restore-object"),
        (403, "AccessDenied", true, "permissions"),
        (404, "NoSuchKey", true, "one.rfb"),
        (403, "InvalidAccessKeyId", false, "AWS_ACCESS_KEY_ID"),
        (404, "NoSuchBucket", false, "name of the bucket"),
        (301, "PermanentRedirect", false, "AWS_REGION"),
    ] {
        let server = Server::start(move |_, _| Some(Fault::Refuse(status, code)));
        let error = read(&open(&server), "one.rfb", SMALL).await.unwrap_err();
        assert_eq!(matches!(error, Error::File(_)), is_one_object, "{error}");
        assert!(error.to_string().contains(hint), "{error}");
        assert_eq!(server.state().requests.len(), 1, "{error}");
    }
}

#[tokio::test]
async fn a_lasting_server_error_is_an_outage_only_if_listing_fails_too() {
    for can_list in [true, false] {
        let server = Server::start(move |request, _| {
            (request.call == Call::Get || !can_list).then_some(Fault::Refuse(500, "InternalError"))
        });
        let target = open(&server).retrying_for(Duration::from_millis(50));
        let error = read(&target, "one.rfb", SMALL).await.unwrap_err();
        assert_eq!(matches!(error, Error::File(_)), can_list, "{error}");
    }
}

#[tokio::test]
async fn a_locked_object_is_named_and_the_others_are_deleted_with_or_without_bulk_deletes() {
    for bulk in [None, Some(Fault::Refuse(501, "NotImplemented")), Some(Fault::Refuse(405, ""))] {
        let server =
            Server::start(move |request, _| bulk.filter(|_| request.call == Call::BulkDelete));
        let (target, names) = (open(&server), ["a", "b", "locked", "c"]);
        server.state().objects.extend(names.map(|name| (format!("p/{name}"), Vec::new())));
        server.state().locked.push("p/locked".into());
        let files = names.map(|name| stored(name, 0));
        target.delete(&files[..1]).await.unwrap();
        assert_eq!(server.count(Call::Delete), usize::from(bulk.is_some()));
        let error = target.delete(&files[1..]).await.unwrap_err();
        assert!(
            matches!(&error, Error::File(text) if text.starts_with("s3://bucket/p/locked cannot")),
            "{error}"
        );
        assert!(server.state().objects.keys().eq(["p/locked"]));
    }
}

#[tokio::test]
async fn a_small_object_takes_one_request_and_connections_are_reused() {
    let server = Server::start(|_, _| None);
    server.state().objects.insert(KEY.into(), content(SMALL));
    let target = open(&server);
    for _ in 0..20 {
        try_join_all((0..8).map(|_| read(&target, "one.rfb", SMALL))).await.unwrap();
    }
    let state = server.state();
    assert_eq!(state.requests.len(), 160);
    assert!(state.connections <= 32, "{}", state.connections);
}

#[tokio::test]
async fn a_private_authority_is_trusted_through_aws_ca_bundle() {
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(issued.signing_key.serialize_der().into());
    let tls =
        ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![issued.cert.der().clone()], key)
            .unwrap();
    let server = Server::with_tls(Some(tls.into()), Arc::new(|_, _| None));
    let (url, bundle) =
        (format!("https://{}", server.address), tempfile::NamedTempFile::new().unwrap());
    let variables = [("ENDPOINT_URL", &*url), ("CA_BUNDLE", bundle.path().to_str().unwrap())];

    let untrusted = write(&try_open(&server, &variables[..1]).unwrap(), SMALL, true).await;
    assert!(untrusted.unwrap_err().to_string().contains("set AWS_CA_BUNDLE"));
    assert!(try_open(&server, &variables).is_err_and(|why| why.contains("has no certificate")));
    std::fs::write(&bundle, issued.cert.pem()).unwrap();
    assert_written(&server, &try_open(&server, &variables).unwrap(), SMALL).await;
}

#[tokio::test]
async fn deletes_that_keep_failing_are_not_retried_for_every_object() {
    let server = Server::start(|request, _| {
        (request.call != Call::List).then_some(Fault::Refuse(500, "InternalError"))
    });
    let target = open(&server).retrying_for(Duration::ZERO);
    let files = Vec::from_iter((0..100).map(|number| stored(&number.to_string(), 0)));
    assert!(matches!(target.delete(&files).await, Err(Error::File(_))));
    assert!(server.count(Call::Delete) < files.len() / 2);
}
