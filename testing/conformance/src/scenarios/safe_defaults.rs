//! Runs the table `safe_defaults.toml`. A client runs each case for which it has all steps.
//!
//! In the table, `$KEY` stands for a name that only the case uses, and `$PORT` for the port of a server.

use anyhow::{Context, Result, bail, ensure};
use ringfort_testkit::command_line::{command_in, finish};
use ringfort_testkit::http::{HttpClient, Request};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::language::Language;
use crate::scene::{Client, Scene, url, verdict};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Table {
    case: Vec<Case>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Case {
    name: String,
    /// The clients that cannot make the slip.
    #[serde(default)]
    except: Vec<String>,
    /// The client's URL, if the case needs its own. The command line gets the URL as `RINGFORT_URL`.
    url: Option<String>,
    steps: Vec<Step>,
}

/// An action and its expected result. Without `fails` and `exits`, the action has to succeed.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Step {
    /// A request that bypasses the client: method, target and body.
    http: Option<String>,
    /// A command for the driver of an SDK.
    sdk: Option<String>,
    /// The arguments with which the command line does the same, and its standard input.
    cli: Option<String>,
    input: String,
    /// A command for every driver, also for that of the command line.
    driver: Option<String>,
    /// The type of an event to wait for, of the handle `$KEY`.
    event: Option<String>,
    /// The code of the error, and optionally its outcome.
    fails: Option<String>,
    /// The exit code of the command line.
    exits: i32,
    /// A text that the result, the error or the output contains, in any letter case.
    has: String,
}

pub(super) fn table(scene: &Scene<'_>) -> Result<()> {
    let text = include_str!("safe_defaults.toml").replace("$PORT", &scene.ports[0].to_string());
    let table: Table = toml::from_str(&text)?;
    let mut failures = Vec::new();
    for (number, case) in table.case.iter().enumerate().filter(|(_, it)| it.suits(scene.language)) {
        let key = format!("{}{number:02}", scene.prefix.replace('/', "-"));
        failures.extend(run(scene, case, key).err().map(|it| format!("{}: {it:#}", case.name)));
    }
    ensure!(failures.is_empty(), "\n{}", failures.join("\n"));
    Ok(())
}

impl Case {
    fn suits(&self, language: Language) -> bool {
        let has_step = |step: &Step| match language {
            Language::Cli => step.cli.is_some() || step.sdk.is_none(),
            _ => step.sdk.is_some() || step.cli.is_none(),
        };
        !self.except.contains(&language.to_string()) && self.steps.iter().all(has_step)
    }
}

fn run(scene: &Scene<'_>, case: &Case, key: String) -> Result<()> {
    let url = case.url.clone().unwrap_or_else(|| url(&scene.ports, "30s"));
    let client = Client::connect(scene.driver, &json!({"url": url}))?;
    let run = Run { scene, client, url, key };
    for (number, step) in (1..).zip(&case.steps) {
        let seen = run.step(step).with_context(|| format!("step {number}"))?;
        let has_text = seen.to_lowercase().contains(&step.has.to_lowercase());
        ensure!(has_text, "step {number}: {seen} lacks {}", step.has);
    }
    Ok(())
}

/// One case, as one client runs it.
struct Run<'a> {
    scene: &'a Scene<'a>,
    client: Client<'a>,
    url: String,
    key: String,
}

impl Run<'_> {
    /// Checks that the step succeeds or fails as expected, and returns its result, error or output.
    fn step(&self, step: &Step) -> Result<String> {
        let result = match step {
            Step { cli: Some(line), .. } if self.scene.language == Language::Cli => {
                return self.command_line(line, step);
            }
            Step { http: Some(request), .. } => self.http(request)?,
            Step { sdk: Some(command), .. } | Step { driver: Some(command), .. } => {
                let sent = self.client.send(serde_json::from_str(&self.fill(command))?)?;
                self.scene.driver.answer(sent)?.map(|result| result.to_string())
            }
            Step { event: Some(kind), .. } => {
                Ok(self.scene.driver.find_event(&self.key, |it| it["type"] == *kind)?.to_string())
            }
            _ => bail!("the step has no action"),
        };
        match (result, &step.fails) {
            (Ok(result), None) => Ok(result),
            (Err(error), Some(code)) if verdict(&error).starts_with(code) => Ok(error.to_string()),
            (result, expected) => bail!("the result is {result:?}, but `fails` is {expected:?}"),
        }
    }

    fn command_line(&self, line: &str, step: &Step) -> Result<String> {
        let directory = tempfile::tempdir()?;
        let mut command = command_in(directory.path(), &self.fill(line));
        command.env("RINGFORT_URL", &self.url);
        let ran = finish(command, self.fill(&step.input).as_bytes());
        ensure!(ran.code == step.exits, "{ran:?}");
        Ok(format!("{}{}", ran.text(), ran.stderr))
    }

    /// Returns the body of a success, or the problem document.
    fn http(&self, request: &str) -> Result<Result<String, Value>> {
        let request = self.fill(request);
        let (method, rest) = request.split_once(' ').context("the request has no target")?;
        let (target, body) = rest.split_once(' ').unwrap_or((rest, ""));
        let headers = &[("Content-Type", "application/json")];
        let request = Request { method, target, headers, body: body.as_bytes() };
        let answer = HttpClient::new(self.scene.ports[0]).send(&request)?;
        Ok(if answer.status == 200 { Ok(answer.text()) } else { Err(answer.json()) })
    }

    fn fill(&self, text: &str) -> String {
        text.replace("$KEY", &self.key)
    }
}
