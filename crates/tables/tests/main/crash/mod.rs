//! Power losses at every point: `strace` records the system calls of a process that changes tables. From
//! them the test computes what the disk may contain at each point, and opens it.

mod disk;

use std::collections::HashSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use ringfort_engine::{Range, TablesState};
use ringfort_testkit::strace;
use ringfort_types::random::Random;

use crate::support::{
    Changes, ID, Model, Open, add, apply, collect, compact_all, create, random_changes, random_key,
    state,
};
use disk::Disk;

/// Names the directory in which the recorded process works. Without it, the test is the observer.
const WORK: &str = "RINGFORT_TABLES_WORK";

const CALLS: &str = "trace=open,openat,creat,read,write,writev,pwrite64,pwritev,lseek,fsync,fdatasync,\
    truncate,ftruncate,link,linkat,rename,renameat,renameat2,unlink,unlinkat,mkdir,mkdirat,rmdir";

/// What the tables contain; `None` if they do not exist.
type Content = Option<(TablesState, Model)>;

pub(crate) enum Step {
    Create(u64, Model),
    Add(u64, Changes),
    Compact,
    Remove,
    Restart,
}

/// The steps, and the content after each one.
fn steps() -> Vec<(Step, Content)> {
    let mut random = Random::new(7);
    let mut steps = Vec::new();
    for first in [1, 10] {
        let mut model: Model =
            (0..20).map(|_| (random_key(&mut random), random.bytes(200))).collect();
        steps.push((Step::Create(first, model.clone()), Some((state(first), model.clone()))));
        for number in first + 1..first + 6 {
            let changes = random_changes(&mut random, 10);
            apply(&mut model, &changes);
            let content = Some((state(number), model.clone()));
            steps.push((Step::Add(number, changes), content.clone()));
            if number % 5 == 4 {
                steps.push((Step::Restart, content.clone()));
            }
            if number % 2 == 0 {
                steps.push((Step::Compact, content));
            }
        }
        steps.push((Step::Remove, None));
    }
    steps
}

pub(crate) fn a_power_loss_leaves_a_complete_state(open: &Open) {
    check_power_losses(open, steps());
}

/// Fails unless each power loss during a step leaves the content before or after that step.
pub(crate) fn check_power_losses(open: &Open, steps: Vec<(Step, Content)>) {
    if let Some(work) = std::env::var_os(WORK) {
        return change_tables(open, Path::new(&work), steps);
    }
    let home = tempfile::tempdir().unwrap();
    let path = fs::canonicalize(home.path()).unwrap();
    let work = path.join("work");
    fs::create_dir_all(work.join("root")).unwrap();
    let trace = path.join("trace");
    let test = std::thread::current().name().unwrap().to_owned();
    let output = Command::new("strace")
        .args(["-f", "-y", "-xx", "-ttt", "-s", "10000000", "-e", CALLS, "-o"])
        .arg(&trace)
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", &test, "--include-ignored", "--nocapture"])
        .env(WORK, &work)
        .output();
    let output = output.unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let contents: Vec<Content> = steps.into_iter().map(|(_, content)| content).collect();
    let mut disk = Disk::new(work.join("root"));
    let mut random = Random::new(8);
    let mut seen = HashSet::new();
    let mut done = 0;
    for call in strace::parse(&fs::read_to_string(trace).unwrap()).unwrap() {
        // Before a sync, the disk may have lost the most. A change of names is a point of its own.
        let mut images = Vec::new();
        if call.name.ends_with("sync") {
            images = disk.images(&mut random);
        }
        if disk.apply(&call) {
            images.append(&mut disk.images(&mut random));
        }
        for image in images.into_iter().filter(|image| seen.insert((done, image.hash()))) {
            let copy = tempfile::tempdir().unwrap();
            image.write(copy.path());
            let content = read(open, copy.path());
            let before = if done == 0 { &None } else { &contents[done - 1] };
            assert!(
                content == *before || Some(&content) == contents.get(done),
                "after {done} steps and {call:?}, the state is {:?}",
                content.map(|(state, _)| state),
            );
        }
        if call.name == "mkdir" && disk::path(&call) == work.join(done_name(done)) {
            done += 1;
        }
    }
    assert_eq!(done, contents.len());
    assert!(seen.len() > 150, "only {} cases", seen.len());
}

fn done_name(step: usize) -> String {
    format!("done-{step}")
}

/// The recorded process.
fn change_tables(open: &Open, work: &Path, steps: Vec<(Step, Content)>) {
    let mut store = open(&work.join("root")).unwrap();
    let mut tables = None;
    for (number, (step, _)) in steps.into_iter().enumerate() {
        match step {
            Step::Create(number, rows) => {
                tables = Some(create(&*store, ID, number, &rows).unwrap());
            }
            Step::Add(number, changes) => {
                add(&**tables.as_ref().unwrap(), number, &changes).unwrap();
            }
            Step::Compact => compact_all(&**tables.as_ref().unwrap()),
            Step::Remove => {
                store.remove(ID).unwrap();
                tables = None;
            }
            Step::Restart => {
                drop((tables, store));
                store = open(&work.join("root")).unwrap();
                tables = Some(store.open(ID).unwrap());
            }
        }
        fs::create_dir(work.join(done_name(number))).unwrap();
    }
}

fn read(open: &Open, root: &Path) -> Content {
    let store = open(root).unwrap();
    if store.list().unwrap().is_empty() {
        return None;
    }
    let tables = store.open(ID).unwrap();
    let rows = collect(tables.rows(Range::default())).unwrap();
    Some((tables.state(), rows.iter().map(|(key, value)| (key.to_vec(), value.to_vec())).collect()))
}
