//! A tonic client on one connection to an API.

use std::collections::HashMap;
use std::future::{Ready, ready};
use std::io;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper_util::rt::TokioIo;
use prost::Message;
use ringfort_api::{ConnectionError, v1};
use tokio::io::DuplexStream;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tonic::client::Grpc;
use tonic::codegen::Service;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;
use tonic_types::StatusExt;

use crate::client::{Client, House};

pub(super) struct Stub {
    pub(super) channel: Channel,
    pub(super) metadata: Vec<(&'static str, String)>,
    pub(super) shutdown: Option<oneshot::Sender<()>>,
    pub(super) serving: JoinHandle<Result<(), ConnectionError>>,
}

impl Stub {
    /// Connects with windows that are smaller than a page of a scan.
    pub(super) async fn connect(house: &House) -> Self {
        let Client { stream, shutdown, serving, .. } = house.connect();
        let endpoint = Endpoint::from_static("http://localhost").initial_stream_window_size(65_535);
        let channel = endpoint.connect_with_connector(Pipe(Some(stream))).await.unwrap();
        Self { channel, metadata: Vec::new(), shutdown, serving }
    }

    pub(super) async fn stream<A: Message + Default + 'static>(
        &self,
        path: &str,
        message: impl Message + 'static,
    ) -> Result<Streaming<A>, Status> {
        let mut request = Request::new(message);
        for (name, value) in &self.metadata {
            request.metadata_mut().append(*name, value.parse().unwrap());
        }
        let mut grpc = Grpc::new(self.channel.clone()).max_decoding_message_size(32 << 20);
        grpc.ready().await.unwrap();
        let response = grpc.server_streaming(request, path.parse().unwrap(), ProstCodec::default());
        Ok(response.await?.into_inner())
    }

    /// Calls a unary method of `ringfort.v1`.
    pub(super) async fn call<A: Message + Default + 'static>(
        &self,
        method: &str,
        message: impl Message + 'static,
    ) -> Result<A, Status> {
        let mut stream = self.stream(&format!("/ringfort.v1.{method}"), message).await?;
        let answer = stream.message().await?.expect("a message");
        assert!(stream.message().await?.is_none());
        Ok(answer)
    }

    pub(super) async fn get(&self, key: &'static str) -> Result<v1::GetResponse, Status> {
        self.call("KV/Get", v1::GetRequest { key: key.into(), ..Default::default() }).await
    }

    pub(super) async fn put(&self, put: v1::PutRequest) -> Result<v1::PutResponse, Status> {
        self.call("KV/Put", put).await
    }

    pub(super) async fn batch(
        &self,
        ops: impl IntoIterator<Item = v1::operation::Op>,
        atomic: bool,
    ) -> Result<Vec<v1::OperationResult>, Status> {
        let ops = ops.into_iter().map(|op| v1::Operation { op: Some(op) }).collect();
        let request = v1::BatchRequest { ops, atomic, ..Default::default() };
        Ok(self.call::<v1::BatchResponse>("KV/Batch", request).await?.results)
    }

    pub(super) async fn scan(&self, scan: v1::ScanRequest) -> Streaming<v1::ScanResponse> {
        self.stream("/ringfort.v1.KV/Scan", scan).await.unwrap()
    }
}

pub(super) fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> v1::PutRequest {
    v1::PutRequest { key: key.into(), value: value.into(), ..Default::default() }
}

pub(super) fn get_op(key: &'static str) -> v1::operation::Op {
    v1::operation::Op::Get(v1::operation::Get { key: key.into() })
}

pub(super) fn put_op(key: &'static str, if_version: Option<u64>) -> v1::operation::Op {
    v1::operation::Op::Put(v1::operation::Put {
        key: key.into(),
        value: "v".into(),
        ttl: None,
        if_version,
    })
}

/// Stores ten keys with a prefix. Each fills a page of a scan.
pub(super) fn fill_pages(house: &House, prefix: &str) {
    for number in 0..10 {
        house.fake.insert(format!("{prefix}{number}").as_bytes(), vec![0; 256 << 10]);
    }
}

/// The rest of a scan, and how it ends.
pub(super) async fn drain(mut scan: Streaming<v1::ScanResponse>) -> (Vec<v1::Item>, tonic::Code) {
    let mut items = Vec::new();
    loop {
        match scan.message().await {
            Ok(Some(page)) => items.extend(page.items),
            Ok(None) => return (items, tonic::Code::Ok),
            Err(status) => return (items, status.code()),
        }
    }
}

/// The metadata of an error's `ErrorInfo`.
pub(super) fn info(status: &Status) -> HashMap<String, String> {
    let info = status.get_details_error_info().unwrap_or_else(|| panic!("{status:?}"));
    assert_eq!((&*info.domain, info.reason), ("ringfort", info.metadata["code"].to_uppercase()));
    info.metadata
}

/// The status, code and outcome of an error.
pub(super) fn summary(status: &Status) -> String {
    let info = info(status);
    format!(
        "{:?} {} {}",
        status.code(),
        info["code"],
        info.get("outcome").map_or("-", String::as_str)
    )
}

/// A connector with one connection.
struct Pipe(Option<DuplexStream>);

impl Service<http::Uri> for Pipe {
    type Response = TokioIo<DuplexStream>;
    type Error = io::Error;
    type Future = Ready<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: http::Uri) -> Self::Future {
        ready(self.0.take().map(TokioIo::new).ok_or(io::ErrorKind::ConnectionRefused.into()))
    }
}
