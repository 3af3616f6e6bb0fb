//! Selects which inputs a turn takes from its inbox. Inputs of one source keep their order; there is no order between
//! sources.

use ringfort_node::Input;

use super::{LogInput, WorkerInput};

/// The source of an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum Source {
    /// Time, and messages of the host itself.
    Host,
    /// Other nodes.
    Peers,
    Clients,
    /// Other threads: the log, a worker, the member.
    Threads,
    Disk,
}

impl Source {
    pub(in crate::cluster) const ALL: [Self; 5] =
        [Self::Host, Self::Peers, Self::Clients, Self::Threads, Self::Disk];
}

/// What a turn takes. The rest stays for the next turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum Intake {
    /// Everything.
    All,
    /// The oldest inputs, in sixteenths of all, rounded up.
    Part(usize),
    /// Everything except the inputs of one source.
    Without(Source),
}

/// An input that knows its source.
pub(super) trait Sourced {
    fn source(&self) -> Source;
}

impl Sourced for LogInput {
    fn source(&self) -> Source {
        match self {
            Self::Submit(_) => Source::Threads,
            Self::Disk(_) => Source::Disk,
            Self::Timer | Self::Target { .. } => Source::Host,
        }
    }
}

impl Sourced for WorkerInput {
    fn source(&self) -> Source {
        match self {
            Self::Command(..)
            | Self::Driver(
                Input::Tick
                | Input::Stop
                | Input::HandOver(_)
                | Input::Member(_)
                | Input::WallClock(_)
                | Input::Measured(_)
                | Input::SurveyStreams { .. }
                | Input::StartEviction
                | Input::MeasuredForEviction(_),
            ) => Source::Host,
            Self::Driver(
                Input::Frame { .. }
                | Input::Unsent { .. }
                | Input::Connection(..)
                | Input::Backlog(..),
            ) => Source::Peers,
            Self::Request(..) | Self::NextItem(_) | Self::Driver(Input::Scan(..)) => {
                Source::Clients
            }
            Self::Part(_)
            | Self::Driver(
                Input::Durable(..)
                | Input::CompactionNeeded(_)
                | Input::Headroom(_)
                | Input::FilesLost
                | Input::FromWorker(_)
                | Input::PartResult(..),
            ) => Source::Threads,
            Self::Driver(Input::Disk(..) | Input::Job(_)) => Source::Disk,
        }
    }
}

/// Removes from an inbox what a turn takes.
pub(super) fn take<T: Sourced>(inbox: &mut Vec<T>, intake: Intake) -> Vec<T> {
    match intake {
        Intake::All => std::mem::take(inbox),
        Intake::Part(sixteenths) => {
            inbox.drain(..(inbox.len() * sixteenths).div_ceil(16)).collect()
        }
        Intake::Without(source) => inbox.extract_if(.., |input| input.source() != source).collect(),
    }
}

#[cfg(test)]
mod tests {
    use ringfort_node::{MemberInput, WorkerMessage};

    use super::*;

    fn inbox() -> Vec<WorkerInput> {
        let mut inbox = Vec::new();
        for number in 0..8 {
            inbox.extend([
                WorkerInput::Driver(Input::Member(MemberInput::WallClock(number))),
                WorkerInput::Driver(Input::FromWorker(WorkerMessage::ReportRequest)),
            ]);
        }
        inbox
    }

    /// The numbered inputs of the host, and the number of all others.
    fn contents(inbox: &[WorkerInput]) -> (Vec<u64>, usize) {
        let numbers = inbox.iter().filter_map(|input| match input {
            WorkerInput::Driver(Input::Member(MemberInput::WallClock(number))) => Some(*number),
            _ => None,
        });
        let numbers: Vec<_> = numbers.collect();
        let others = inbox.len() - numbers.len();
        (numbers, others)
    }

    #[test]
    fn what_is_taken_and_what_is_left_are_in_order_and_all_there_is() {
        for intake in
            (0..=16).map(Intake::Part).chain(Source::ALL.map(Intake::Without)).chain([Intake::All])
        {
            let mut left = inbox();
            let taken = take(&mut left, intake);
            let (mut numbers, others) = contents(&taken);
            let (later, others_later) = contents(&left);
            numbers.extend(later);
            assert_eq!(numbers, [0, 1, 2, 3, 4, 5, 6, 7], "{intake:?}");
            assert_eq!(others + others_later, 8, "{intake:?}");
        }
    }

    #[test]
    fn a_look_takes_what_it_says() {
        let taken = |intake| contents(&take(&mut inbox(), intake));
        assert_eq!(taken(Intake::Part(0)), (vec![], 0));
        assert_eq!(taken(Intake::Part(3)), (vec![0, 1], 1));
        assert_eq!(taken(Intake::Without(Source::Host)), (vec![], 8));
        assert_eq!(taken(Intake::Without(Source::Threads)), ((0..8).collect(), 0));
        assert_eq!(taken(Intake::Without(Source::Disk)), taken(Intake::All));
        // A single input is part of every fraction above zero.
        assert_eq!(take(&mut vec![WorkerInput::Driver(Input::Tick)], Intake::Part(1)).len(), 1);
    }
}
