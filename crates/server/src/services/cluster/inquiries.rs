//! Asks the other members what they say about themselves, and answers their questions. Each question has a connection of its own.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use prost::Message;
use ringfort_api::diagnostics::{Inquiry, InquiryAnswers};
use ringfort_cluster::control::MapMember;
use ringfort_listener::clock;
use ringfort_proto::cluster::{self as wire, InquiryMessage};
use ringfort_proto::decode_message;
use ringfort_request::{Code, Refusal};
use ringfort_types::{Monotonic, NodeNumber};

use crate::services::handles::Members;

const INQUIRY_TIMEOUT: Duration = Duration::from_secs(1);
const ON_WIRE: [(Inquiry, wire::Inquiry); 3] = [
    (Inquiry::Figures, wire::Inquiry::Figures),
    (Inquiry::Requests, wire::Inquiry::Requests),
    (Inquiry::Samples, wire::Inquiry::Samples),
];

/// The answers of the other members.
pub(crate) async fn ask_others(
    shell: &impl Members,
    deadline: Monotonic,
    inquiry: Inquiry,
) -> Result<InquiryAnswers, Refusal> {
    let mut message = InquiryMessage::default();
    message.set_question(
        ON_WIRE.iter().find(|(own, _)| *own == inquiry).map_or_default(|(_, wire)| *wire),
    );
    let timeout = INQUIRY_TIMEOUT.min(deadline.since(clock::now()) / 2);
    let answer_of = async |node| Ok(ask::<InquiryMessage>(shell, node, &message).await?.answer);
    Ok(with_others(shell, timeout, |_| true, answer_of).await?.into_iter().collect())
}

/// Talks to the other members that are `wanted`, all at once. Returns each one's id and result. Members that are down or suspect are not
/// asked, so that they delay nothing.
pub(crate) async fn with_others<T>(
    shell: &impl Members,
    timeout: Duration,
    wanted: impl Fn(NodeNumber) -> bool,
    talk: impl AsyncFn(NodeNumber) -> Result<T, Refusal>,
) -> Result<Vec<(String, Result<T, Refusal>)>, Refusal> {
    let (map, conditions) = (shell.map(), shell.conditions().await?);
    let answer_of = async |member: &MapMember| {
        let id = &member.info.name.id;
        let lost = conditions.iter().find(|of| of.node == id.as_str() && of.state.is_silent());
        let answer = match lost {
            Some(lost) => Err(unanswered(format!("it is {}", lost.state))),
            None => tokio::time::timeout(timeout, talk(member.number)).await.unwrap_or_else(|_| {
                Err(unanswered(format!("no answer within {} ms", timeout.as_millis())))
            }),
        };
        (id.to_string(), answer)
    };
    let others = map.members().filter(|member| member.number != shell.info().number);
    Ok(join_all(others.filter(|member| wanted(member.number)).map(answer_of)).await)
}

/// Sends a question to a member, and returns its answer.
pub(crate) async fn ask<A: Message + Default>(
    shell: &impl Members,
    node: NodeNumber,
    question: &impl Message,
) -> Result<A, Refusal> {
    let answer = shell.ask_member(node, &question.encode_to_vec()).await.map_err(unanswered)?;
    decode_message(answer).map_err(|error| unanswered(error.to_string()))
}

fn unanswered(detail: String) -> Refusal {
    Refusal::new(Code::Unavailable, detail)
}

/// The question in a message of the formation channel, if it is one.
pub(crate) fn question(message: Bytes) -> Option<Inquiry> {
    let asked = decode_message::<InquiryMessage>(message).ok()?.question();
    ON_WIRE.into_iter().find(|(_, wire)| *wire == asked).map(|(inquiry, _)| inquiry)
}

/// The message with an answer.
pub(crate) fn answer(answer: Bytes) -> Bytes {
    InquiryMessage { answer, ..InquiryMessage::default() }.encode_to_vec().into()
}
