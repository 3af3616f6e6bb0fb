//! `ringfort init`: all files of a secured cluster.
//!
//! ```text
//!   cluster/certs/       the authority, as `ringfort certs` has it
//!           nodes/ID/    what one machine needs, and nothing else
//!           root.password, app.password, profile.toml
//! ```

use std::collections::BTreeSet;
use std::fs::{DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use ringfort_client::Endpoint;
use ringfort_status::health::copies::TOLERANT_MIN;
use ringfort_types::NodeId;
use toml::Value;

use super::certs::files::{AUTHORITY, REVOCATION_LIST, damaged, failed};
use super::certs::issue;
use crate::arguments::init::{InitArguments, Machine};
use crate::arguments::{AuthorityArguments, IssueArguments};
use crate::config::{Effective, Role, Sources};
use crate::exit::{Exit, Failure};
use crate::output;

const CONFIG: &str = "ringfort.toml";
const ROOT_PASSWORD: &str = "root.password";
/// An empty file in the directory of a node that has left the cluster.
const RETIRED: &str = "retired";

/// What all nodes of a cluster have in common.
struct Common {
    port: u16,
    redis: Option<u16>,
    shards: Option<u32>,
    config_dir: PathBuf,
    data_dir: PathBuf,
    /// The further names in each certificate.
    hosts: Vec<String>,
    /// The nodes of earlier runs, without those that are retired.
    members: Vec<Machine>,
    /// The zones of all nodes of earlier runs. A node without a zone adds none.
    zones: BTreeSet<String>,
}

pub(super) fn run(arguments: &InitArguments) -> Result<Exit, Failure> {
    let InitArguments { nodes, zones, add, dir, .. } = arguments;
    let common = if *add { Common::read(arguments)? } else { Common::new(arguments)? };
    check(arguments, &common)?;
    let certificates = Vec::from_iter(nodes.iter().map(|node| IssueArguments {
        nodes: vec![node.id.clone()],
        hosts: [&node.host].into_iter().chain(&common.hosts).cloned().collect(),
        routers: Vec::new(),
        users: Vec::new(),
        days: 3650,
        authority: AuthorityArguments { dir: dir.join("certs"), ca_key: None },
    }));
    certificates.iter().try_for_each(issue::check)?;

    if !add {
        // The directory may exist with wider permissions, so `certs` needs its own.
        create_dir(&dir.join("certs"))?;
        for name in [ROOT_PASSWORD, "app.password"] {
            let secret = ringfort_listener::random::u128().map_err(|error| failed(dir, &error))?;
            create(&dir.join(name), format!("{secret:032x}\n").as_bytes())?;
        }
        create(&dir.join("profile.toml"), profile(nodes, common.port).as_bytes())?;
    }
    let password = read(&dir.join(ROOT_PASSWORD))?;
    for (position, (node, certificate)) in nodes.iter().zip(&certificates).enumerate() {
        issue::init(certificate, |_| ())?;
        let (id, own) = (&node.id, node_dir(dir, &node.id));
        create_dir(&own)?;
        for name in [AUTHORITY, REVOCATION_LIST, &format!("{id}.pem"), &format!("{id}.key")] {
            create(&own.join(name), &read(&certificate.authority.dir.join(name))?)?;
        }
        create(&own.join(ROOT_PASSWORD), &password)?;
        create(&own.join(CONFIG), config(node, zones.get(position), nodes, &common).as_bytes())?;
    }
    let all = zones.iter().map(NodeId::as_str).chain(common.zones.iter().map(String::as_str));
    if (1..TOLERANT_MIN).contains(&BTreeSet::from_iter(all).len()) {
        output::say(
            "warning: with fewer than three zones, the loss of a zone can stop the cluster",
        );
    }
    output::print_answer(&instructions(arguments, &common));
    Ok(Exit::Done)
}

/// Keeps a retired node out of the seeds of later nodes, if the profile is in a directory that has the files of that node.
pub(super) fn note_retirement(profile: &Path, id: &NodeId, peer: &str) {
    let own = node_dir(&profile.with_file_name(""), id);
    let line = format!("advertise_peer = {}", Value::from(peer));
    // Most profiles are not in such a directory.
    if std::fs::read_to_string(own.join(CONFIG)).is_ok_and(|config| config.contains(&line))
        && let Err(error) = std::fs::write(own.join(RETIRED), "")
    {
        output::say(&format!(
            "warning: {} cannot be marked as retired: {error}. Delete that directory, or `ringfort init --add` makes node {id} a seed",
            own.display()
        ));
    }
}

impl Common {
    fn new(arguments: &InitArguments) -> Result<Self, Failure> {
        let InitArguments { port, redis, shards, dir, .. } = arguments;
        match dir.read_dir().map(|mut entries| entries.next().is_some()) {
            Ok(true) => Err(Failure::usage(format_args!(
                "{} is not empty, and nothing is overwritten: choose another --dir, or use --add for further nodes of its cluster",
                dir.display()
            ))),
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(dir, &error)),
            _ => Ok(Self {
                port: *port,
                redis: *redis,
                shards: *shards,
                config_dir: arguments.config_dir.clone().into(),
                data_dir: arguments.data_dir.clone().into(),
                hosts: arguments.hosts.clone(),
                members: Vec::new(),
                zones: BTreeSet::new(),
            }),
        }
    }

    /// Reads what earlier runs have written.
    fn read(arguments: &InitArguments) -> Result<Self, Failure> {
        let (dir, all) = (&arguments.dir, arguments.dir.join("nodes"));
        let none = || {
            let dir = dir.display();
            Failure::usage(format_args!(
                "{dir} has no cluster: give the --dir that ringfort init has written"
            ))
        };
        let entries =
            all.read_dir().map_err(|_| none())?.map(|entry| Ok(entry?.path().join(CONFIG)));
        let mut files =
            entries.collect::<io::Result<Vec<_>>>().map_err(|error| failed(&all, &error))?;
        files.retain(|file| file.exists());
        files.sort();
        let mut each = files.iter().map(|file| Self::of_node(dir, file));
        let mut common = each.next().ok_or_else(none)??;
        for other in each {
            let other = other?;
            common.members.extend(other.members);
            common.zones.extend(other.zones);
        }
        let is_current = |node: &Machine| !node_dir(dir, &node.id).join(RETIRED).exists();
        // Without any seed, a new node would form a cluster of its own.
        if common.members.iter().any(is_current) {
            common.members.retain(is_current);
        }
        // Without this file, a second authority would be created.
        read(&dir.join("certs").join(AUTHORITY))?;
        common.hosts.extend(arguments.hosts.iter().cloned());
        Ok(common)
    }

    fn of_node(dir: &Path, file: &Path) -> Result<Self, Failure> {
        let sources = Sources {
            role: Role::Node,
            file: Some(file.to_owned()),
            environment: Vec::new(),
            flags: Vec::new(),
        };
        // The files that it names are on another machine, so it always has problems here.
        let (Effective { settings, .. }, _) = Effective::read(&sources);
        let lacks = |key| damaged(file, format_args!("it has no valid {key}"));
        let id = settings.node.id.clone().ok_or_else(|| lacks("node.id"))?;
        let peer =
            settings.listen.advertise_peer.as_ref().and_then(|it| it.parse::<Endpoint>().ok());
        let host = peer.ok_or_else(|| lacks("listen.advertise_peer"))?.host().to_owned();
        let config_dir = settings.security.peer_ca.as_deref().and_then(Path::parent);
        let mut hosts = issue::hosts_of(&dir.join(format!("certs/{id}.pem")))?;
        hosts.retain(|name| {
            name != id.as_str()
                && !is_same_host(name, &host)
                && !issue::LOOPBACK.contains(&name.as_str())
        });
        Ok(Self {
            port: settings.listen.client.port(),
            redis: settings.listen.redis.map(|address| address.port()),
            shards: Some(settings.cluster.shards),
            config_dir: config_dir.ok_or_else(|| lacks("security.peer_ca"))?.to_owned(),
            data_dir: settings.node.data_dir.clone(),
            hosts,
            members: vec![Machine { id, host }],
            zones: BTreeSet::from_iter(
                Some(settings.node.zone.clone()).filter(|zone| zone != "default"),
            ),
        })
    }
}

/// Refuses what would give a cluster that cannot form, or a certificate with which one node can pose as another.
fn check(arguments: &InitArguments, common: &Common) -> Result<(), Failure> {
    let InitArguments { nodes, zones, dir, .. } = arguments;
    let refuse = |why: String| Err(Failure::usage(why));
    if zones.len() != nodes.len() && (!zones.is_empty() || !common.zones.is_empty()) {
        return refuse(format!("--zones needs one zone for each of the {} nodes", nodes.len()));
    }
    let unknown = zones.iter().find(|zone| !common.zones.contains(zone.as_str()));
    if let Some(zone) = unknown.filter(|_| arguments.add && !arguments.new_zone) {
        let known = match common.zones.is_empty() {
            true => "no zones".to_owned(),
            false => {
                format!("only {}", output::list(&Vec::from_iter(common.zones.iter().cloned())))
            }
        };
        return refuse(format!(
            "the zone {zone} is new, and the cluster has {known}: correct --zones, or add --new-zone"
        ));
    }
    if common
        .redis
        .is_some_and(|redis| (common.port..=common.port.saturating_add(2)).contains(&redis))
    {
        return refuse(format!("--redis needs another port than {} and the next two", common.port));
    }
    for (position, Machine { id, host }) in nodes.iter().enumerate() {
        let is_unspecified = host.parse().is_ok_and(|address: IpAddr| address.is_unspecified());
        if host.starts_with('*') || is_unspecified {
            return refuse(format!(
                "node {id} needs the name or address of one machine; got {host:?}"
            ));
        }
        if nodes[..position].iter().any(|other| other.id == *id) {
            return refuse(format!("node {id} is given twice"));
        }
        let is_issued =
            ["pem", "key"].iter().any(|end| dir.join(format!("certs/{id}.{end}")).exists());
        if is_issued || node_dir(dir, id).exists() {
            return refuse(format!(
                "node {id} has files in {} already: choose another id",
                dir.display()
            ));
        }
        for other in common.members.iter().chain(&nodes[..position]) {
            let names = [other.id.as_str(), &other.host];
            let is_shared = |own: &&str| names.iter().any(|name| is_same_host(own, name));
            if let Some(name) = [id.as_str(), host].into_iter().find(is_shared) {
                let other = &other.id;
                let advice = match node_dir(dir, other).exists() {
                    true => format!(". If node {other} is retired, delete nodes/{other}"),
                    false => String::new(),
                };
                return refuse(format!(
                    "the nodes {other} and {id} both have the name {name}: each node needs its own id and machine{advice}"
                ));
            }
        }
    }
    let mut ids = common.members.iter().chain(nodes).map(|node| node.id.as_str());
    match ids.find(|id| common.hosts.iter().any(|host| is_same_host(host, id))) {
        Some(id) => refuse(format!("with --host {id}, every node could pose as node {id}")),
        None => Ok(()),
    }
}

fn is_same_host(one: &str, other: &str) -> bool {
    one.eq_ignore_ascii_case(other)
        || one.parse().is_ok_and(|address: IpAddr| other.parse() == Ok(address))
}

fn config(node: &Machine, zone: Option<&NodeId>, new: &[Machine], common: &Common) -> String {
    let Common { port, members, .. } = common;
    let own = match node.host.parse::<IpAddr>() {
        Ok(address) if address.is_loopback() => address,
        Ok(IpAddr::V6(_)) => Ipv6Addr::UNSPECIFIED.into(),
        _ if node.host.eq_ignore_ascii_case("localhost") => Ipv4Addr::LOCALHOST.into(),
        _ => Ipv4Addr::UNSPECIFIED.into(),
    };
    let listen = |port| Value::from(SocketAddr::new(own, port).to_string());
    let address = |node: &Machine, port| Value::from(Endpoint::new(&*node.host, port).authority());
    let path = |path: &Path| Value::from(&*path.to_string_lossy());
    let file = |name: &str| path(&common.config_dir.join(name));
    let (id, data_dir) = (&node.id, path(&common.data_dir));

    let mut text = format!("[node]\nid = \"{id}\"\ndata_dir = {data_dir}\n");
    text.extend(zone.map(|zone| format!("zone = \"{zone}\"\n")));
    let peer = port.saturating_add(1);
    text += &format!("\n[listen]\nclient = {}\npeer = {}\n", listen(*port), listen(peer));
    if let Some(redis) = common.redis {
        text +=
            &format!("redis = {}\nhealth = {}\n", listen(redis), listen(peer.saturating_add(1)));
    }
    text += &format!("advertise_client = {}\n", address(node, *port));
    text += &format!("advertise_peer = {}\n", address(node, peer));

    // A node that is added must never form a cluster.
    let (seeds, founders) = if members.is_empty() { (new, new.len()) } else { (&members[..], 0) };
    let seeds = Value::Array(seeds.iter().take(64).map(|seed| address(seed, peer)).collect());
    text += &format!("\n[cluster]\nseeds = {seeds}\nbootstrap_expect = {founders}\n");
    text.extend(common.shards.map(|shards| format!("shards = {shards}\n")));

    text += "\n[security]\n";
    for side in ["peer", "client"] {
        let (cert, key) = (format!("{id}.pem"), format!("{id}.key"));
        for (kind, name) in
            [("ca", AUTHORITY), ("crl", REVOCATION_LIST), ("cert", &cert), ("key", &key)]
        {
            text += &format!("{side}_{kind} = {}\n", file(name));
        }
    }
    text + &format!("root_password_file = {}\n", file(ROOT_PASSWORD))
}

fn profile(nodes: &[Machine], port: u16) -> String {
    let url = |node: &Machine| Endpoint::new(&*node.host, port).with_tls(true).to_string();
    let endpoints = Value::from(Vec::from_iter(nodes.iter().map(url)));
    format!(
        "endpoints = {endpoints}\nca = \"certs/{AUTHORITY}\"\nuser = \"root\"\npassword_file = \"{ROOT_PASSWORD}\"\n"
    )
}

fn instructions(arguments: &InitArguments, common: &Common) -> String {
    let InitArguments { nodes, add, dir, .. } = arguments;
    let mut text = "Copy each directory to its machine:\n".to_owned();
    for Machine { id, host } in nodes {
        text += &format!("  {}  to  {host}\n", node_dir(dir, id).display());
    }
    let (to, dir) = (quoted(&common.config_dir), quoted(dir));
    text += &format!(
        "In that directory on each machine, with the package installed, run as root:\n  \
         install -m 640 -g ringfort * {to}\n  systemctl enable --now --no-block ringfort\n"
    );
    if *add {
        return text + &format!("Then add the new nodes to the endpoints in {dir}/profile.toml.");
    }
    let flag = if nodes.len() < TOLERANT_MIN { " --accept-downtime" } else { "" };
    text + &format!(
        "Then, on this machine:\n  export RINGFORT_PROFILE=$(realpath {dir}/profile.toml)\n  ringfort health --wait{flag}\n\
         Keep {dir} safe and off the nodes: certs/ca.key and {ROOT_PASSWORD} give full access."
    )
}

/// A path as one word of a shell.
fn quoted(path: &Path) -> String {
    let text = path.to_string_lossy();
    match text.chars().all(|it| it.is_alphanumeric() || "/._-".contains(it)) {
        true => text.into_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

fn node_dir(dir: &Path, id: &NodeId) -> PathBuf {
    dir.join("nodes").join(id.as_str())
}

fn create_dir(path: &Path) -> Result<(), Failure> {
    DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(|error| failed(path, &error))
}

/// Writes a file that only its owner can read, and fails if the file exists.
fn create(path: &Path, bytes: &[u8]) -> Result<(), Failure> {
    let write = || {
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        file.write_all(bytes)?;
        file.sync_all()
    };
    write().map_err(|error| failed(path, &error))
}

fn read(path: &Path) -> Result<Vec<u8>, Failure> {
    std::fs::read(path).map_err(|error| failed(path, &error))
}
