//! The medians over all rounds, as tables, as JSON and as the content of the chart.

use serde_json::{Value, json};

use super::measure::{CACHE_MIB, Measured, Work};
use super::{Engine, Rounds};
use crate::chart::{Bar, Group, Panel, thousands};
use crate::load::{known, median};

/// A figure of an engine, and how it is written.
type Column = (&'static str, fn(&Measured) -> Option<f64>, fn(f64) -> String);

/// What the data costs.
const COSTS: [Column; 6] = [
    ("memory", |measured| Some(measured.resident_bytes), mib),
    ("disk", |measured| Some(measured.disk_bytes), mib),
    ("write amplification", |measured| Some(measured.amplification?.write), times),
    ("space amplification", |measured| Some(measured.amplification?.space), times),
    ("start after `kill -9`", |measured| Some(measured.start_seconds), seconds),
    ("copy to a new node", |measured| Some(measured.copy_seconds), seconds),
];

/// The results of a run.
pub(super) struct Report<'a>(&'a Rounds);

type Cells = Vec<Vec<String>>;

impl<'a> Report<'a> {
    pub(super) fn new(results: &'a Rounds) -> Self {
        Self(results)
    }

    /// Both tables with aligned columns.
    pub(super) fn tables(&self) -> String {
        let [speed, costs] = [self.speed(), self.costs()].map(|cells| aligned(&cells));
        format!("operations/s (p99)\n\n{speed}\ncosts\n\n{costs}")
    }

    /// Both tables as Markdown.
    pub(super) fn markdown(&self) -> String {
        let [speed, costs] = [self.speed(), self.costs()].map(|cells| markdown(&cells));
        format!("{speed}\n{costs}")
    }

    fn speed(&self) -> Cells {
        let titles = Work::ALL.map(Work::title).map(str::to_owned);
        self.cells(&titles, |rounds| {
            let of_work = |work: Work| {
                let rate = median(rounds, |round| Some(round.loads[work as usize].per_second));
                let p99 = median(rounds, |round| Some(round.loads[work as usize].p99_us));
                format!("{} ({:.1} ms)", thousands(rate), p99 / 1e3)
            };
            Work::ALL.map(of_work).to_vec()
        })
    }

    fn costs(&self) -> Cells {
        let titles = COSTS.map(|(title, ..)| title.to_owned());
        self.cells(&titles, |rounds| {
            let cell = |(_, figure, text): Column| {
                known(median(rounds, figure)).map_or_else(|| "–".to_owned(), text)
            };
            COSTS.map(cell).to_vec()
        })
    }

    /// A row for each engine and size.
    fn cells(&self, titles: &[String], row: impl Fn(&[Measured]) -> Vec<String>) -> Cells {
        let first = ["records", "engine"].map(str::to_owned);
        let mut cells = vec![[&first[..], titles].concat()];
        for ((records, engine), rounds) in self.0 {
            let first = [thousands(*records as f64), format!("`{}`", engine.name())];
            cells.push([first.to_vec(), row(rounds)].concat());
        }
        cells
    }

    /// A panel for each size, with a group of bars for each workload.
    pub(super) fn panels(&self) -> Vec<Panel> {
        let mut sizes: Vec<u64> = self.0.keys().map(|(records, _)| *records).collect();
        sizes.dedup();
        let panel = |records: u64| {
            let group = |work: Work| {
                let engines = Engine::ALL.into_iter();
                let bars = engines.filter_map(|engine| {
                    let rounds = self.0.get(&(records, engine))?;
                    let rate = |round: &Measured| Some(round.loads[work as usize].per_second);
                    Some(Bar { name: engine.name(), value: median(rounds, rate) })
                });
                Group { title: work.title(), bars: bars.collect() }
            };
            let title = format!("{} records", thousands(records as f64));
            Panel { title, groups: Work::ALL.map(group).to_vec() }
        };
        sizes.into_iter().map(panel).collect()
    }

    pub(super) fn json(&self, rounds: u64, seconds: u64) -> Value {
        let result = |((records, engine), measured): (&(u64, Engine), &Vec<Measured>)| {
            let of_work = |work: Work| {
                let load = |figure: fn(&crate::load::LoadResult) -> Option<f64>| {
                    known(median(measured, |round| figure(&round.loads[work as usize])))
                };
                json!({
                    "workload": work.title(),
                    "operations_per_second": load(|load| Some(load.per_second)),
                    "p50_us": load(|load| Some(load.p50_us)),
                    "p99_us": load(|load| Some(load.p99_us)),
                    "server_cpu_us_per_operation": load(|load| load.cpu_us),
                })
            };
            json!({
                "engine": engine.name(),
                "records": records,
                "workloads": Work::ALL.map(of_work),
                "resident_bytes": median(measured, |round| Some(round.resident_bytes)),
                "disk_bytes": median(measured, |round| Some(round.disk_bytes)),
                "write_amplification":
                    known(median(measured, |round| Some(round.amplification?.write))),
                "space_amplification":
                    known(median(measured, |round| Some(round.amplification?.space))),
                "start_seconds": median(measured, |round| Some(round.start_seconds)),
                "copy_seconds": median(measured, |round| Some(round.copy_seconds)),
            })
        };
        json!({
            "rounds": rounds,
            "seconds": seconds,
            "cache_mib": CACHE_MIB,
            "results": self.0.iter().map(result).collect::<Vec<_>>(),
        })
    }
}

fn markdown(cells: &Cells) -> String {
    let line = |row: &Vec<String>| format!("| {} |\n", row.join(" | "));
    let rule = vec!["---".to_owned(); cells.first().map_or(0, Vec::len)];
    let lines = cells.iter().take(1).chain([&rule]).chain(cells.iter().skip(1));
    lines.map(line).collect()
}

fn aligned(cells: &Cells) -> String {
    let width = |column: usize| cells.iter().map(|row| row[column].chars().count()).max();
    let line = |row: &Vec<String>| {
        let padded = row.iter().enumerate().map(|(column, cell)| {
            let cell = cell.replace('`', "");
            format!("{cell:>width$}", width = width(column).unwrap_or_default())
        });
        padded.collect::<Vec<_>>().join("  ") + "\n"
    };
    cells.iter().map(line).collect()
}

fn mib(bytes: f64) -> String {
    format!("{} MiB", thousands(bytes / f64::from(1 << 20)))
}

fn times(ratio: f64) -> String {
    format!("{ratio:.1}")
}

fn seconds(seconds: f64) -> String {
    format!("{seconds:.1} s")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::LoadResult;

    fn results() -> Rounds {
        let round = |per_second: f64| {
            let load = LoadResult { per_second, p99_us: 1500.0, ..LoadResult::default() };
            let loads = std::array::from_fn(|_| load.clone());
            Measured { loads, resident_bytes: 2048.0 * 1024.0 * 1024.0, ..Measured::default() }
        };
        let rounds = vec![round(1000.0), round(52_000.0), round(1_234_567.0)];
        [((20, Engine::Lsm), rounds.clone()), ((1000, Engine::Memory), rounds)].into()
    }

    #[test]
    fn tables_have_the_medians() {
        let results = results();
        let report = Report::new(&results);
        let markdown = report.markdown();
        let lines: Vec<&str> = markdown.lines().collect();
        assert!(lines[0].starts_with("| records | engine | new keys in order | "), "{markdown}");
        assert!(lines[2].starts_with("| 20 | `lsm` | 52,000 (1.5 ms) | "), "{markdown}");
        assert!(lines[8].starts_with("| 1,000 | `memory` | 2,048 MiB | "), "{markdown}");
        assert!(lines[8].contains(" | – | "), "an unknown figure: {markdown}");
        let columns = |line: &str| line.matches(" | ").count();
        assert!(lines[..4].iter().all(|line| columns(line) == columns(lines[0])), "{markdown}");
        assert!(report.tables().contains("52,000 (1.5 ms)"));
        let json = report.json(3, 1);
        assert_eq!(
            json.pointer("/results/0/workloads/0/operations_per_second"),
            Some(&json!(52e3))
        );
        assert_eq!(json.pointer("/results/1/space_amplification"), Some(&Value::Null));
    }

    #[test]
    fn each_size_has_a_panel() {
        let panels = Report::new(&results()).panels();
        assert_eq!(
            panels.iter().map(|panel| panel.title.as_str()).collect::<Vec<_>>(),
            ["20 records", "1,000 records"]
        );
        assert_eq!(panels[0].groups.len(), Work::ALL.len());
        assert_eq!(panels[0].groups[0].bars.len(), 1, "engines without results have no bars");
    }
}
