//! The check of a good backup, in a bucket that lists objects which cannot be read.

use std::time::Duration;

use super::open;
use super::server::{Call, Fault, Request, Server};
use crate::format::{Manifest, Start, Writer};
use crate::repository::{new_name, path_of};
use crate::{EncryptionKey, Error, Expected, find_loss};

const FILES: u64 = 4;
/// The ends of the keys of the full backup, of a file in the middle of its changes, and of the last file.
const PARTS: [&str; 3] = ["auto.rfb", "0000000002.rfb", "0000000003.rfb"];

fn key(byte: u8) -> Option<EncryptionKey> {
    EncryptionKey::of(vec![byte; 32])
}

/// Writes an encrypted chain, lets `deleted` disappear, and checks the chain with the key `opener`.
async fn check(
    server: &Server,
    is_automatic: bool,
    deleted: Option<&str>,
    opener: Option<EncryptionKey>,
) -> Result<Option<String>, Error> {
    let (name, mut bytes) = (new_name(0, "aaaaaaaa", is_automatic, [0; 4]), 0);
    let target = open(server).retrying_for(Duration::ZERO);
    for sequence in 0..FILES {
        let sink = target.create(&path_of(&name, sequence), true).await.unwrap();
        let writer = Writer::new(sink, key(b'a').as_ref(), &Start::default(), [0; 24]).unwrap();
        bytes += writer.finish(&Manifest::default()).await.unwrap();
    }
    server.state().objects.retain(|key, _| deleted.is_none_or(|part| !key.ends_with(part)));
    find_loss(
        &target,
        Expected { name: &name, count: FILES, bytes, key: opener.as_ref() },
        crate::ReadTurn::default(),
    )
    .await
}

fn is_read(request: &Request) -> bool {
    matches!(request.call, Call::Head | Call::Get)
}

#[tokio::test]
async fn a_file_that_is_listed_but_cannot_be_read_is_a_loss() {
    for (status, code, words) in [
        (403, "InvalidObjectState", "restore-object"),
        (400, "KMS.DisabledException", "Enable the KMS key"),
        (403, "AccessDenied", "permissions"),
        (404, "NoSuchKey", "NoSuchKey"),
        (500, "InternalError", "InternalError"),
    ] {
        for part in PARTS {
            let server = Server::start(move |request, _| {
                (request.call == Call::Get && request.key.ends_with(part))
                    .then_some(Fault::Refuse(status, code))
            });
            let loss = check(&server, true, None, key(b'a')).await.unwrap().expect(code);
            assert!(loss.contains(words) && loss.contains(part), "{loss}");
        }
    }
}

#[tokio::test]
async fn a_missing_file_is_a_loss_also_if_the_store_answers_403() {
    for deleted in PARTS.map(Some).into_iter().chain([None]) {
        let server = Server::start(|request, state| {
            (is_read(request) && !state.objects.contains_key(&request.key))
                .then_some(Fault::Refuse(403, "AccessDenied"))
        });
        let loss = check(&server, true, deleted, key(b'a')).await.unwrap();
        assert_eq!(loss.map(|why| why.ends_with("is missing")), deleted.map(|_| true));
    }
}

#[tokio::test]
async fn a_check_that_cannot_be_made_proves_neither_the_backup_nor_its_loss() {
    for (refused, status, code, is_automatic) in [
        (&[Call::Head, Call::Get, Call::List][..], 403, "ExpiredToken", true),
        (&[Call::Get, Call::List], 503, "SlowDown", true),
        (&[Call::Get], 400, "ThrottlingException", true),
        (&[Call::List], 403, "AccessDenied", true),
        (&[Call::Head, Call::Get], 403, "AccessDenied", false),
    ] {
        let server = Server::start(move |request, _| {
            refused.contains(&request.call).then_some(Fault::Refuse(status, code))
        });
        let result = check(&server, is_automatic, None, key(b'a')).await;
        assert!(result.is_err(), "{code}: {result:?}");
    }
}

#[tokio::test]
async fn a_backup_that_the_key_does_not_open_is_a_loss() {
    for (opener, words) in [(key(b'b'), "another key"), (None, "is not set")] {
        let loss = check(&Server::start(|_, _| None), true, None, opener).await.unwrap();
        assert!(loss.unwrap().contains(words));
    }
}
