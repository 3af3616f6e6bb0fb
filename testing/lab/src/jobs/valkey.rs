//! A stream of Valkey or Redis with a consumer group. A batch is a pipeline of commands.

use anyhow::{Context, bail, ensure};

use super::lines::Lines;
use super::{CLAIM_WAIT, Claimed, Connection};

struct Valkey(Lines);

pub(super) fn connect(port: u16) -> anyhow::Result<Box<dyn Connection>> {
    Ok(Box::new(Valkey(Lines::connect(port)?)))
}

impl Connection for Valkey {
    fn create(&mut self) -> anyhow::Result<()> {
        self.pipeline(&["XGROUP CREATE jobs workers 0 MKSTREAM".to_owned()]).map(drop)
    }

    fn append(&mut self, values: &[String]) -> anyhow::Result<()> {
        let commands = Vec::from_iter(values.iter().map(|value| format!("XADD jobs * v {value}")));
        self.pipeline(&commands).map(drop)
    }

    fn claim(&mut self, limit: u64) -> anyhow::Result<Vec<Claimed>> {
        let wait_ms = CLAIM_WAIT.as_millis();
        let read =
            format!("XREADGROUP GROUP workers worker COUNT {limit} BLOCK {wait_ms} STREAMS jobs >");
        // The name of the stream is followed by the id, the field and the value of each entry.
        let words = self.pipeline(&[read])?;
        let entries = words.get(1..).unwrap_or_default().as_chunks().0.iter();
        Ok(entries
            .map(|[id, _, value]| Claimed { receipt: id.clone(), value: value.clone() })
            .collect())
    }

    fn acknowledge(&mut self, jobs: &[Claimed]) -> anyhow::Result<()> {
        let ids = Vec::from_iter(jobs.iter().map(|job| job.receipt.as_str())).join(" ");
        let counts =
            self.pipeline(&[format!("XACK jobs workers {ids}"), format!("XDEL jobs {ids}")])?;
        let expected = jobs.len().to_string();
        ensure!(
            counts.iter().all(|count| *count == expected),
            "{counts:?} of {expected} jobs exist"
        );
        Ok(())
    }
}

impl Valkey {
    /// Sends commands whose arguments are separated by spaces. Returns the strings and numbers of all replies, without their nesting.
    fn pipeline(&mut self, commands: &[String]) -> anyhow::Result<Vec<String>> {
        let mut request = String::new();
        for command in commands {
            request += &format!("*{}\r\n", command.split(' ').count());
            request.extend(command.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())));
        }
        self.0.send(&request)?;
        let (mut words, mut awaited) = (Vec::new(), commands.len());
        while awaited > 0 {
            awaited -= 1;
            let line = self.0.line()?;
            match line.split_at_checked(1).context("a reply is empty")? {
                ("*" | "$", "-1") => {}
                ("*", length) => awaited += length.parse::<usize>()?,
                ("$", length) => words.push(self.0.payload(length.parse()?)?),
                ("+" | ":", word) => words.push(word.to_owned()),
                _ => bail!("the server answers {line}"),
            }
        }
        Ok(words)
    }
}
