//! Nodes that stop in order while their clients work.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};

use anyhow::{Result, ensure};
use ringfort_testkit::{RedisClient, Signal, wait_until};

use super::support::{TIMEOUT, pipeline, start, start_three};

/// A client behind a load balancer. Like redis-py, it repeats a whole pipeline at another node if its connection closes.
struct Balanced<'a> {
    ports: &'a [u16],
    node: usize,
    client: Option<RedisClient>,
}

impl Balanced<'_> {
    /// Returns the last reply.
    fn run(&mut self, commands: &str) -> Result<String> {
        wait_until("a node that answers", TIMEOUT, || {
            let count = commands.lines().count();
            let replies = self.client.as_mut().and_then(|it| pipeline(it, commands, count).ok());
            if replies.is_none() {
                self.node += 1;
                self.client = RedisClient::connect(self.ports[self.node % 3], None).ok();
            }
            Ok(replies.and_then(|mut replies| replies.pop()))
        })
    }

    /// Counts with a pipeline that needs several reads and requests, and passes a job through a list.
    fn work(&mut self, name: usize, step: u64) -> Result<()> {
        let count = self.run(&format!("INCR count{name}\r\n").repeat(600))?;
        ensure!(count == format!(":{}", 600 * step), "step {step} counts to {count}");
        let length = self.run(&format!("RPUSH jobs{name} {step}\r\n"))?;
        let job = self.run(&format!("BLPOP jobs{name} 1\r\n"))?;
        ensure!(length == ":1" && job.ends_with(&format!(" {step}")), "{step}: {length}, {job}");
        Ok(())
    }
}

#[test]
fn a_rolling_restart_loses_and_repeats_no_command() -> Result<()> {
    let (mut cluster, ports) = start_three()?;
    let (ends, steps) = (&AtomicBool::new(false), <[AtomicU64; 6]>::default());
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(steps.iter().enumerate().map(|(name, step)| {
            let mut client = Balanced { ports: &ports, node: name, client: None };
            scope.spawn(move || -> Result<()> {
                while !ends.load(SeqCst) {
                    client.work(name, step.fetch_add(1, SeqCst) + 1)?;
                }
                Ok(())
            })
        }));
        let restarted = (0..3).try_for_each(|node| {
            let before = steps.each_ref().map(|step| step.load(SeqCst));
            wait_until("all clients to work", TIMEOUT, || {
                ensure!(threads.iter().all(|thread| !thread.is_finished()), "a client has failed");
                Ok(steps
                    .iter()
                    .zip(before)
                    .all(|(now, before)| now.load(SeqCst) > before + 1)
                    .then_some(()))
            })?;
            ensure!(cluster.node_mut(node).terminate()?.success());
            cluster.stopped(node);
            cluster.start_node(node)
        });
        ends.store(true, SeqCst);
        threads.into_iter().try_for_each(|thread| thread.join().unwrap()).and(restarted)
    })
}

/// Celery does not repeat a command whose connection closes, so a stopping node does not close an idle connection at once.
#[test]
fn a_stopping_node_answers_one_more_command_and_then_closes_the_connection() -> Result<()> {
    // On a busy machine, the node's wait may end before the command arrives.
    wait_until("a stopping node to answer", TIMEOUT, || {
        let (mut server, port) = start(|options| options.set("server.workers", "1"))?;
        let mut client = RedisClient::connect(port, None)?;
        ensure!(client.call("INCR count")? == ":1");
        server.signal(Signal::TERM)?;
        wait_until("the node to refuse new clients", TIMEOUT, || {
            let served = RedisClient::connect(port, None).and_then(|mut other| other.call("PING"));
            Ok(served.is_err().then_some(()))
        })?;
        let Ok(reply) = client.call("INCR count") else { return Ok(None) };
        ensure!(reply == ":2" && client.call("INCR count").is_err());
        drop(client);
        ensure!(server.wait()?.success());
        Ok(Some(()))
    })
}

/// A client sets its connection up with several round trips, and does not ask its Sentinels again if that fails.
#[test]
fn a_stopping_node_serves_a_client_to_which_it_has_named_itself_as_the_master() -> Result<()> {
    // On a busy machine, the node's wait may end before the client has connected.
    wait_until("a stopping node to serve a new client", TIMEOUT, || {
        let (mut server, port) = start(|options| options.set("server.workers", "1"))?;
        let mut sentinel = RedisClient::connect(port, None)?;
        let question = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";
        wait_until("a master", TIMEOUT, || {
            Ok(sentinel.call(question)?.contains(&port.to_string()).then_some(()))
        })?;
        server.signal(Signal::TERM)?;
        wait_until("the stop", TIMEOUT, || Ok(sentinel.call("DBSIZE").is_err().then_some(())))?;
        let Ok(mut client) = RedisClient::connect(port, None) else { return Ok(None) };
        let setup = ["HELLO 2", "CLIENT SETNAME app", "SELECT 1", "PING"];
        let served = setup.into_iter().try_for_each(|command| client.call(command).map(drop));
        let Ok(reply) = served.and_then(|()| client.call("INCR count")) else { return Ok(None) };
        ensure!(reply == ":1" && client.call("INCR count").is_err());
        drop((client, sentinel));
        ensure!(server.wait()?.success());
        Ok(Some(()))
    })
}
