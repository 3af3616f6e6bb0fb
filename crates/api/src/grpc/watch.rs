//! `Watch`: one message for each line. Watchers share a large value, which follows the other fields of its message.

use bytes::{BufMut, Bytes};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use ringfort_request::{Change, ChangeKind, Note, Refusal, Watch, WatchBatch, WatchFrom};

use super::call::Call;
use super::v1::watch_response::Type;
use super::{fields, v1};
use crate::http::connection::link::OpenRequest;
use crate::watcher::{self, PIECE_BYTES, Watcher};
use crate::{Keys, Watchers};

const VALUE_TAG: u32 = 3;

pub(super) async fn serve<B: Keys>(
    call: &mut Call<'_, B>,
    watchers: &Watchers,
) -> Result<(), Refusal> {
    let v1::WatchRequest { prefix, key, start: from, keys_only, channels } = call.request().await?;
    let [key, prefix] = [key, prefix].map(|name| Some(name).filter(|name| !name.is_empty()));
    let watch = Watch {
        selector: watcher::selector(channels, key, prefix)?,
        from: WatchFrom::parse(&from),
        keys_only,
    };
    let context = call.hand_over().await?;
    let (mut watcher, mut batch) =
        Watcher::open(call.backend, call.access, &context, watchers, &watch).await?;
    let (_open, mut token) = (OpenRequest::among(&call.link.watches), from);
    loop {
        let end = if let Some(Note::End(why)) = &batch.note { Some(why.clone()) } else { None };
        call.outbox.pace(call.link).is_unresumable.set(watcher::is_state(&batch));
        send(call, batch, &mut token, keys_only).await;
        end.map_or(Ok(()), Err)?;
        batch = watcher.next(call.backend, call.access, call.link).await;
    }
}

async fn send<B: Keys>(call: &Call<'_, B>, batch: WatchBatch, token: &mut String, keys_only: bool) {
    let WatchBatch { changes, note, token: mut next } = batch;
    let (lines, mut out) = (changes.len() + usize::from(note.is_some()), Vec::new());
    let responses = changes.into_iter().map(|change| of_change(&change)).chain(note.map(of_note));
    for (number, mut response) in (1..).zip(responses) {
        if let Some(next) = next.take_if(|_| number == lines) {
            *token = next;
        }
        response.token.clone_from(token);
        let value = std::mem::take(&mut response.value);
        let value = if keys_only { Bytes::new() } else { value };
        let mut message = response.encode_to_vec();
        encode_key(VALUE_TAG, WireType::LengthDelimited, &mut message);
        encode_varint(value.len() as u64, &mut message);
        out.put_u8(0);
        // Values are far smaller.
        out.put_u32(u32::try_from(message.len() + value.len()).unwrap_or(u32::MAX));
        out.extend(message);
        if out.len() + value.len() < PIECE_BYTES {
            out.extend_from_slice(&value);
            continue;
        }
        for piece in [Bytes::from(std::mem::take(&mut out)), value]
            .into_iter()
            .filter(|piece| !piece.is_empty())
        {
            call.outbox.send(piece).await;
        }
    }
    if !out.is_empty() {
        call.outbox.send(out.into()).await;
    }
}

fn of_change(change: &Change) -> v1::WatchResponse {
    let kind = match change.kind() {
        ChangeKind::Delete => Type::Delete,
        ChangeKind::Expire => Type::Expire,
        ChangeKind::Message => Type::Message,
        _ => Type::Put,
    };
    v1::WatchResponse {
        r#type: kind.into(),
        key: change.key.clone(),
        value: change.value.clone(),
        version: change.version,
        ttl: change.ttl_ms.map(fields::duration),
        txn: change.txn.clone(),
        ..v1::WatchResponse::default()
    }
}

fn of_note(note: Note) -> v1::WatchResponse {
    let (kind, behind, code) = match note {
        Note::Current => (Type::Current, None, ""),
        Note::Progress(behind_ms) => (Type::Progress, Some(fields::duration(behind_ms)), ""),
        Note::End(why) => (Type::End, None, why.code.as_str()),
    };
    v1::WatchResponse {
        r#type: kind.into(),
        behind,
        code: code.to_owned(),
        ..v1::WatchResponse::default()
    }
}
