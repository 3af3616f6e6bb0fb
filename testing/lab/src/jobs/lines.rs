//! A connection whose protocol consists of lines, and of payloads whose length a line announces. Valkey and NATS have such protocols.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use anyhow::ensure;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Lines(BufReader<TcpStream>);

impl Lines {
    pub(super) fn connect(port: u16) -> anyhow::Result<Self> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        Ok(Self(BufReader::new(stream)))
    }

    pub(super) fn send(&mut self, text: &str) -> anyhow::Result<()> {
        Ok(self.0.get_mut().write_all(text.as_bytes())?)
    }

    pub(super) fn line(&mut self) -> anyhow::Result<String> {
        let mut line = String::new();
        ensure!(self.0.read_line(&mut line)? > 0, "the server has closed the connection");
        line.truncate(line.trim_end().len());
        Ok(line)
    }

    /// Reads a payload, and the end of its line.
    pub(super) fn payload(&mut self, bytes: usize) -> anyhow::Result<String> {
        let mut payload = vec![0; bytes + 2];
        self.0.read_exact(&mut payload)?;
        payload.truncate(bytes);
        Ok(String::from_utf8(payload)?)
    }
}
