//! `cargo xtask tracing`: what traces add to the CPU time of a put on three nodes.
//!
//! The differences are small. So all clusters run throughout, rounds are short and many, and their order rotates. A second cluster without
//! traces shows the noise.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::ExitCode;

use super::cluster::{Cluster, Contender};
use super::load::{Load, Until, known, median};
use super::options::Options;
use super::process::LabDirectory;
use super::servers::{release_executable, target_directory};

const KEYS: u64 = 10_000;

/// Runs the command.
pub(crate) fn tracing(root: &Path, arguments: &[String]) -> anyhow::Result<ExitCode> {
    let mut options = Options::new(arguments);
    let rounds = options.number("--rounds", 60, 1_000)?;
    let (chosen, beside) = (options.text("--executable")?, options.text("--beside")?);
    options.finish()?;
    let executable = release_executable(root, chosen)?;
    let endpoint = format!("tracing.endpoint=http://{}/v1/traces", collector()?);
    let sampled = |share: &str| vec![endpoint.clone(), format!("tracing.sample={share}")];
    let mut cases = vec![
        ("off", executable.clone(), Vec::new()),
        ("off, another cluster", executable.clone(), Vec::new()),
        ("a sample of 1%", executable.clone(), sampled("0.01")),
        ("a sample of 10%", executable.clone(), sampled("0.1")),
    ];
    if beside.is_some() {
        cases.push(("--beside", release_executable(root, beside)?, Vec::new()));
    }
    let mut running = Vec::new();
    for (position, (_, build, settings)) in cases.iter().enumerate() {
        let directory =
            LabDirectory::new(&target_directory(root).join(format!("tracing-{position}")))?;
        let cluster = Cluster::start(build, &directory, Contender::Ringfort, settings)?;
        cluster.load(&executable, KEYS)?;
        running.push((cluster, directory));
    }
    let load = Load {
        workload: "put",
        connections: 64,
        channels: 1,
        keys: KEYS,
        until: Until::Seconds(1),
        rate: None,
    };
    let mut results = Vec::new();
    for round in 0..usize::try_from(rounds)? {
        let mut cpu_us = vec![f64::NAN; cases.len()];
        for case in (0..cases.len()).map(|turn| (round + turn) % cases.len()) {
            cpu_us[case] =
                load.run(&executable, &running[case].0.target())?.cpu_us.unwrap_or(f64::NAN);
        }
        eprintln!("round {} of {rounds}: {cpu_us:.2?}", round + 1);
        results.push(cpu_us);
    }
    println!("{:<24}{:>16}{:>16}", "medians", "µs of CPU", "ratio to off");
    for (case, (name, ..)) in cases.iter().enumerate() {
        let (time, ratio) = (
            median(&results, |of| known(of[case])),
            median(&results, |of| known(of[case] / of[0])),
        );
        println!("{name:<24}{time:>16.2}{ratio:>16.3}");
    }
    Ok(ExitCode::SUCCESS)
}

/// Starts a collector that accepts and discards OTLP over HTTP. It ends with the process.
fn collector() -> anyhow::Result<std::net::SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || discard(&stream));
        }
    });
    Ok(address)
}

fn discard(mut stream: &TcpStream) -> std::io::Result<()> {
    let (mut reader, mut line, mut length) = (BufReader::new(stream), String::new(), 0);
    while reader.read_line(&mut line)? > 0 {
        if let Some(number) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            length = number.trim().parse().map_err(std::io::Error::other)?;
        } else if line == "\r\n" {
            std::io::copy(&mut reader.by_ref().take(length), &mut std::io::sink())?;
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")?;
        }
        line.clear();
    }
    Ok(())
}
