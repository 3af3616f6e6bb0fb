//! A blocking client of the Redis protocol for tests. It never retries, and shares no code with the server.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Result, ensure};

use crate::tls::ClientTls;

/// Longer than a node retries a command.
const TIMEOUT: Duration = Duration::from_secs(70);

/// TCP, or TLS over TCP.
trait Stream: Read + Write + Send {}

impl<T: Read + Write + Send> Stream for T {}

/// One connection. Replies are returned as they are encoded, with a space in place of each line break: `*2 :1 $2 ab`.
pub struct RedisClient(BufReader<Box<dyn Stream>>);

impl RedisClient {
    /// Connects to a port on loopback.
    ///
    /// # Errors
    /// The connection or its handshake fails.
    pub fn connect(port: u16, tls: Option<&ClientTls>) -> Result<Self> {
        Self::connect_to((Ipv4Addr::LOCALHOST, port).into(), tls, TIMEOUT)
    }

    /// Connects to a server in a network namespace of the test. The timeout applies to each step and each reply.
    ///
    /// # Errors
    /// The connection or its handshake fails.
    pub fn connect_to(
        address: SocketAddr,
        tls: Option<&ClientTls>,
        timeout: Duration,
    ) -> Result<Self> {
        let stream = TcpStream::connect_timeout(&address, timeout)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        Ok(Self(BufReader::new(match tls {
            Some(tls) => Box::new(tls.handshake(stream)?),
            None => Box::new(stream),
        })))
    }

    /// Sends a command whose words are separated by single spaces, and returns its reply.
    ///
    /// # Errors
    /// There is no reply.
    pub fn call(&mut self, command: &str) -> Result<String> {
        self.send(&Self::encode(command))?;
        self.reply()
    }

    /// A command as an array of strings.
    #[must_use]
    pub fn encode(command: &str) -> String {
        let words = command.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len()));
        format!("*{}\r\n{}", command.split(' ').count(), words.collect::<String>())
    }

    /// Sends a text as it is.
    ///
    /// # Errors
    /// The connection is closed.
    pub fn send(&mut self, text: &str) -> Result<()> {
        self.0.get_mut().write_all(text.as_bytes())?;
        Ok(self.0.get_mut().flush()?)
    }

    /// Reads the next reply.
    ///
    /// # Errors
    /// The connection is closed, or the reply is malformed.
    pub fn reply(&mut self) -> Result<String> {
        let mut text = String::new();
        self.0.read_line(&mut text)?;
        ensure!(text.len() >= 3 && text.ends_with("\r\n"), "the connection ends with {text:?}");
        text.truncate(text.len() - 2);
        match (text.as_bytes()[0], text[1..].parse::<usize>()) {
            (b'$' | b'=', Ok(len)) => {
                let mut content = vec![0; len + 2];
                self.0.read_exact(&mut content)?;
                text = format!("{text} {}", String::from_utf8_lossy(&content[..len]));
            }
            (kind @ (b'*' | b'~' | b'>' | b'%'), Ok(len)) => {
                for _ in 0..if kind == b'%' { 2 * len } else { len } {
                    text.extend([" ", &self.reply()?]);
                }
            }
            _ => {}
        }
        Ok(text)
    }

    /// Waits until the server closes the connection.
    ///
    /// # Errors
    /// The server sends something instead, or keeps the connection open.
    pub fn await_close(&mut self) -> Result<()> {
        match self.0.fill_buf() {
            Ok(rest) => ensure!(rest.is_empty(), "the server sends {}", rest.escape_ascii()),
            Err(error) => ensure!(error.kind() != std::io::ErrorKind::WouldBlock, "it stays open"),
        }
        Ok(())
    }
}
