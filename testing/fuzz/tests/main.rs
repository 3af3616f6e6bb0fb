//! The corpora, as ordinary tests.

use std::fs::File;
use std::io::Read;
use std::panic;
use std::sync::atomic::{AtomicBool, Ordering};

use ringfort_fuzz::TARGETS;

/// The API catches the panics of its handlers.
static HAS_PANICKED: AtomicBool = AtomicBool::new(false);

/// The inputs of a target, with their names.
fn corpus(name: &str) -> std::io::Result<Vec<(String, Vec<u8>)>> {
    let file = File::open(format!("{}/corpus/{name}.tar.gz", env!("CARGO_MANIFEST_DIR")))?;
    let mut inputs = Vec::new();
    for entry in tar::Archive::new(flate2::read::GzDecoder::new(file)).entries()? {
        let (mut entry, mut input) = (entry?, Vec::new());
        if entry.read_to_end(&mut input)? > 0 {
            inputs.push((entry.path()?.display().to_string(), input));
        }
    }
    Ok(inputs)
}

#[test]
fn no_input_of_a_corpus_breaks_its_parser() -> std::io::Result<()> {
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        HAS_PANICKED.store(true, Ordering::Relaxed);
        report(panic);
    }));
    for (name, target) in TARGETS {
        let mut counts = [0; 2];
        for (path, input) in corpus(name)? {
            let is_accepted = panic::catch_unwind(|| target(&input)).unwrap_or(false);
            assert!(!HAS_PANICKED.load(Ordering::Relaxed), "{name}: {path}");
            counts[usize::from(is_accepted)] += 1;
        }
        println!("{name}: {} refused, {} accepted", counts[0], counts[1]);
        assert!(!counts.contains(&0), "the corpus of {name} no longer fits its format");
    }
    Ok(())
}

#[test]
fn a_log_is_read_with_a_huge_number_in_any_place() -> std::io::Result<()> {
    let (_, inspect) = TARGETS.into_iter().find(|(name, _)| *name == "log").unwrap();
    let mut accepted = 0;
    for (_, input) in corpus("log")?.into_iter().filter(|(_, input)| inspect(input)).take(5) {
        let numbers = |end| [(1 << 28) - 1, 1 << 40, u64::MAX].map(|number| (end, number));
        for (end, number) in (8..input.len()).flat_map(numbers) {
            let mut changed = input.clone();
            changed[end - 8..end].copy_from_slice(&number.to_le_bytes());
            accepted += u32::from(inspect(&changed));
        }
    }
    assert!(accepted > 1000, "{accepted}");
    Ok(())
}
