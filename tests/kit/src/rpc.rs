//! A gRPC client that sends any message or any bytes, and shows every byte, status and trailer of the response.

use std::net::IpAddr;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use futures_util::stream;
use http::uri::PathAndQuery;
use prost::Message;
use tokio::sync::mpsc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status, Streaming};

use crate::background;
use crate::tls::{ClientFiles, Material, TlsDialler};

/// How long a call waits for its response. After that it returns an error that [`is_timeout`] recognises.
pub const LIMIT: Duration = Duration::from_secs(20);

/// One HTTP/2 connection.
#[derive(Clone, Debug)]
pub struct Rpc {
    channel: Channel,
    /// Goes with every request, as the user's proof.
    token: Option<AsciiMetadataValue>,
}

/// Both directions of one call.
#[derive(Debug)]
pub struct Bidi {
    send: Option<mpsc::Sender<Bytes>>,
    responses: Streaming<Bytes>,
}

impl Rpc {
    /// Takes an `endpoint` such as `http://127.0.0.1:2379`, and connects on first use.
    pub fn new(endpoint: &str) -> Self {
        let _runtime = runtime();
        Self {
            channel: settings(endpoint).connect_lazy(),
            token: None,
        }
    }

    /// Takes an `endpoint` such as `https://127.0.0.1:2379`, and presents the client certificate of `material`.
    pub fn with_tls(endpoint: &str, material: &Material) -> Self {
        Self::with_client_files(endpoint, &material.client_files(), LIMIT)
    }

    /// Like [`Self::with_tls`], for certificates that the kit did not make. A connection that is not open after `limit`
    /// counts as failed.
    pub fn with_client_files(endpoint: &str, files: &ClientFiles, limit: Duration) -> Self {
        let (_, address) = endpoint
            .split_once("https://")
            .unwrap_or_else(|| panic!("{endpoint} is not https"));
        let origin = endpoint.parse().unwrap_or_else(|error| panic!("{endpoint}: {error}"));
        let _runtime = runtime();
        // The address is `http`, because the dialler does TLS and the channel must not. The origin gives the requests
        // their `https` scheme.
        let settings = settings(&format!("http://{address}")).origin(origin);
        Self {
            channel: settings.connect_with_connector_lazy(TlsDialler::new(files, limit)),
            token: None,
        }
    }

    /// Connects from this address of the machine.
    pub fn from_address(endpoint: &str, own: IpAddr) -> Self {
        let _runtime = runtime();
        Self {
            channel: settings(endpoint).local_address(Some(own)).connect_lazy(),
            token: None,
        }
    }

    /// The same connection for a user who has logged in.
    pub fn with_token(&self, token: &str) -> Self {
        Self {
            channel: self.channel.clone(),
            token: Some(
                token
                    .parse()
                    .unwrap_or_else(|error| panic!("the token {token:?}: {error}")),
            ),
        }
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        request
    }

    /// Sends one request to a `path` such as `/etcdserverpb.KV/Range`.
    pub async fn unary<A: Message + Default>(&self, path: &str, request: &impl Message) -> Result<A, Status> {
        let response = self.unary_bytes(path, request.encode_to_vec().into()).await?;
        decode(path, response)
    }

    pub async fn unary_bytes(&self, path: &str, request: Bytes) -> Result<Bytes, Status> {
        let mut client = self.ready().await?;
        let call = client.unary(self.request(request), path_of(path), BytesCodec);
        let response = tokio::time::timeout(LIMIT, call).await.map_err(|_| too_late(path))?;
        response.map(tonic::Response::into_inner)
    }

    /// Like [`Self::unary_bytes`], for requests with metadata.
    pub async fn unary_request(&self, path: &str, request: Request<Bytes>) -> Result<Bytes, Status> {
        let mut client = self.ready().await?;
        let call = client.unary(request, path_of(path), BytesCodec);
        let response = tokio::time::timeout(LIMIT, call).await.map_err(|_| too_late(path))?;
        response.map(tonic::Response::into_inner)
    }

    /// Reads a server stream to its end and returns all its messages, or the error that it ended with.
    pub async fn collect<A: Message + Default>(&self, path: &str, request: &impl Message) -> Result<Vec<A>, Status> {
        let mut client = self.ready().await?;
        let request = self.request(Bytes::from(request.encode_to_vec()));
        let call = async {
            let mut responses = client
                .server_streaming(request, path_of(path), BytesCodec)
                .await?
                .into_inner();
            let mut all = Vec::new();
            while let Some(response) = responses.message().await? {
                all.push(decode(path, response)?);
            }
            Ok(all)
        };
        tokio::time::timeout(LIMIT, call).await.map_err(|_| too_late(path))?
    }

    /// Opens a server stream. The caller reads the responses, or leaves them unread to fill the window.
    pub async fn server_stream(&self, path: &str, request: Bytes) -> Result<Streaming<Bytes>, Status> {
        let mut client = self.ready().await?;
        Ok(client
            .server_streaming(self.request(request), path_of(path), BytesCodec)
            .await?
            .into_inner())
    }

    /// Opens a stream in both directions and sends `first` at once, because some servers send no headers before the
    /// first request.
    pub async fn bidi(&self, path: &str, first: &impl Message) -> Result<Bidi, Status> {
        self.bidi_bytes(path, first.encode_to_vec().into()).await
    }

    pub async fn bidi_bytes(&self, path: &str, first: Bytes) -> Result<Bidi, Status> {
        let mut client = self.ready().await?;
        let (send, mut requests) = mpsc::channel(64);
        send.send(first)
            .await
            .map_err(|_| Status::internal("the request queue is closed"))?;
        let outgoing = stream::poll_fn(move |context| requests.poll_recv(context));
        let call = client.streaming(self.request(outgoing), path_of(path), BytesCodec);
        let responses = tokio::time::timeout(LIMIT, call)
            .await
            .map_err(|_| too_late(path))??
            .into_inner();
        Ok(Bidi {
            send: Some(send),
            responses,
        })
    }

    async fn ready(&self) -> Result<tonic::client::Grpc<Channel>, Status> {
        let mut client = tonic::client::Grpc::new(self.channel.clone())
            .max_decoding_message_size(usize::MAX)
            .max_encoding_message_size(usize::MAX);
        let ready = tokio::time::timeout(LIMIT, client.ready());
        ready
            .await
            .map_err(|_| too_late("connect"))?
            .map_err(|error| Status::unavailable(format!("connect: {error:?}")))?;
        Ok(client)
    }
}

impl Bidi {
    /// Queues a request; false when the call has ended.
    pub async fn send(&self, request: &impl Message) -> bool {
        self.send_bytes(request.encode_to_vec().into()).await
    }

    pub async fn send_bytes(&self, request: Bytes) -> bool {
        match &self.send {
            Some(send) => send.send(request).await.is_ok(),
            None => false,
        }
    }

    /// Closes the sending half of the stream.
    pub fn finish(&mut self) {
        self.send = None;
    }

    /// The next response, or `None` if the stream has ended with OK. Any other end is an error, and so is silence for
    /// `limit`.
    pub async fn next<A: Message + Default>(&mut self, limit: Duration) -> Result<Option<A>, Status> {
        match tokio::time::timeout(limit, self.responses.message()).await {
            Err(_) => Err(too_late("stream")),
            Ok(Err(status)) => Err(status),
            Ok(Ok(None)) => Ok(None),
            Ok(Ok(Some(response))) => decode("stream", response).map(Some),
        }
    }
}

fn settings(endpoint: &str) -> Endpoint {
    Endpoint::from_shared(endpoint.to_owned())
        .unwrap_or_else(|error| panic!("{endpoint}: {error}"))
        .tcp_nodelay(true)
        .initial_stream_window_size(1 << 20)
        .initial_connection_window_size(4 << 20)
}

/// Enters the kit's runtime if the caller is in none, because a channel runs its tasks on the runtime that creates it.
fn runtime() -> Option<tokio::runtime::EnterGuard<'static>> {
    match tokio::runtime::Handle::try_current() {
        Ok(_) => None,
        Err(_) => Some(background::handle().enter()),
    }
}

/// The error for a call that got no response in time. No server sends this text.
fn too_late(what: &str) -> Status {
    Status::new(Code::Cancelled, format!("test gave up waiting: {what}"))
}

/// Whether `status` means that no response came in time, so that the kit stopped waiting.
pub fn is_timeout(status: &Status) -> bool {
    status.message().starts_with("test gave up waiting")
}

fn decode<A: Message + Default>(path: &str, response: Bytes) -> Result<A, Status> {
    A::decode(response).map_err(|error| Status::internal(format!("test cannot decode the response to {path}: {error}")))
}

fn path_of(path: &str) -> PathAndQuery {
    path.parse().unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// A codec that leaves messages as bytes.
#[derive(Clone, Copy, Debug, Default)]
struct BytesCodec;

impl Codec for BytesCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put(item);
        Ok(())
    }
}

impl Decoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, source: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(source.copy_to_bytes(source.remaining())))
    }
}
