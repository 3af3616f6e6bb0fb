//! The first SIGINT or SIGTERM asks the import to finish. The second ends the process.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::signal::unix::{SignalKind, signal};

use crate::commands::redis::report::notice;
use crate::exit::Failure;
use crate::output::Format;

pub(super) struct Ending(Arc<AtomicBool>);

impl Ending {
    /// Listens on a thread of its own, because calls to the source block.
    pub(super) fn listen(format: Format) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (mut interrupt, mut terminate) = {
            let _context = runtime.enter();
            (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?)
        };
        let is_asked = Arc::new(AtomicBool::new(false));
        let ending = Self(Arc::clone(&is_asked));
        std::thread::Builder::new().name("signals".into()).spawn(move || {
            let mut next =
                async || tokio::select! { _ = interrupt.recv() => {}, _ = terminate.recv() => {} };
            runtime.block_on(next());
            is_asked.store(true, Ordering::Relaxed);
            notice(format, "finishing the copy. To abort instead, press Ctrl-C again");
            runtime.block_on(next());
            let failure = Failure::not_done("the import was aborted, and the copy is incomplete")
                .in_format(format);
            failure.report();
            std::process::exit(failure.exit as i32);
        })?;
        Ok(ending)
    }

    pub(super) fn is_asked(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}
