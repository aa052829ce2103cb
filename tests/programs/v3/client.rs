//! A client that takes and returns JSON for both protocols, and can also send any bytes.

use crate::support::single::{Product, Single};
use crate::support::wait::{HANG, wait_for};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::{Buf as _, Bytes, BytesMut};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor, SerializeOptions};
use quorate::internals::proto::v3::DESCRIPTORS;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::LazyLock;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Status;

static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let mut pool = DescriptorPool::decode(DESCRIPTORS).unwrap();
    pool.decode_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET).unwrap();
    pool.decode_file_descriptor_set(tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET).unwrap();
    pool
});

pub fn b64(bytes: impl AsRef<[u8]>) -> String {
    BASE64_STANDARD.encode(bytes)
}

/// The text in a field with bytes.
pub fn text(field: &Value) -> String {
    String::from_utf8(BASE64_STANDARD.decode(field.as_str().unwrap_or_default()).unwrap()).unwrap()
}

/// The number in a field with 64 bits.
pub fn number(field: &Value) -> i64 {
    field.as_str().map_or(0, |text| text.parse().unwrap())
}

pub fn list(field: &Value) -> &[Value] {
    field.as_array().map_or(&[], Vec::as_slice)
}

pub fn revision(response: &Value) -> i64 {
    number(&response["header"]["revision"])
}

/// The range of all keys with a prefix.
pub fn prefix(prefix: &str) -> Value {
    let Some((last, rest)) = prefix.as_bytes().split_last() else {
        return json!({"key": b64("\0"), "range_end": b64("\0")});
    };
    json!({"key": b64(prefix), "range_end": b64([rest, &[last + 1]].concat())})
}

/// Adds fields to an object.
pub fn with(mut object: Value, mut fields: Value) -> Value {
    object.as_object_mut().unwrap().append(fields.as_object_mut().unwrap());
    object
}

/// Starts a member of Quorate.
pub async fn start(flags: &[&str]) -> (Single, Client) {
    let member = Single::start(Product::Quorate, flags);
    let client = Client::connect(member.address).await;
    client.get("ready").await;
    (member, client)
}

#[derive(Clone)]
pub struct Client {
    address: SocketAddr,
    grpc: SendRequest<tonic::body::Body>,
    http: reqwest::Client,
    /// Sent with each gRPC call.
    pub metadata: Vec<(&'static str, String)>,
}

impl Client {
    pub async fn connect(address: SocketAddr) -> Self {
        let socket = tokio::net::TcpStream::connect(address).await.unwrap();
        socket.set_nodelay(true).unwrap();
        let (grpc, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(socket)).await.unwrap();
        tokio::spawn(connection);
        // reqwest requires a provider, even without TLS.
        _ = quorate::internals::tls::provider().install_default();
        let http = reqwest::Client::builder().no_proxy().read_timeout(HANG).build().unwrap();
        Self { address, grpc, http, metadata: Vec::new() }
    }

    /// Starts a gRPC call. `name` is that of a method without its service, or any path.
    pub fn open(&self, name: &str) -> Stream {
        let method =
            POOL.services().find_map(|service| service.methods().find(|method| method.name() == name));
        let path = method
            .as_ref()
            .map_or(name.to_owned(), |it| format!("/{}/{name}", it.parent_service().full_name()));
        let mut request = hyper::Request::post(format!("http://{}{path}", self.address))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        for (name, value) in &self.metadata {
            request = request.header(*name, value);
        }
        let (sender, receiver) = mpsc::unbounded_channel();
        let frames = UnboundedReceiverStream::new(receiver).map(|data| Ok::<_, Status>(Frame::data(data)));
        let request = request.body(tonic::body::Body::new(StreamBody::new(frames))).unwrap();
        let head = self.grpc.clone().send_request(request).boxed();
        Stream { method, sender: Some(sender), head, body: None, received: BytesMut::new() }
    }

    /// Starts a gRPC call with one request.
    pub fn begin(&self, name: &str, request: Value) -> Stream {
        let mut stream = self.open(name);
        stream.send(request);
        stream.finish();
        stream
    }

    /// Returns the response, or an object with `code` and `message`.
    pub async fn call(&self, name: &str, request: Value) -> Value {
        let mut stream = self.begin(name, request);
        let response = stream.next().await;
        if response["code"].is_null() {
            assert_eq!(stream.next().await["code"], 0);
        }
        response
    }

    /// A call that must succeed.
    pub async fn ok(&self, name: &str, request: Value) -> Value {
        let response = self.call(name, request).await;
        assert!(response["code"].is_null(), "{name}: {response}");
        response
    }

    /// Returns the revision.
    pub async fn put(&self, key: &str, value: &str) -> i64 {
        revision(&self.ok("Put", json!({"key": b64(key), "value": b64(value)})).await)
    }

    /// Returns the pair, or null.
    pub async fn get(&self, key: &str) -> Value {
        self.ok("Range", json!({"key": b64(key)})).await["kvs"][0].clone()
    }

    pub async fn keys(&self, start: &str) -> Vec<String> {
        list(&self.ok("Range", prefix(start)).await["kvs"]).iter().map(|pair| text(&pair["key"])).collect()
    }

    pub async fn grant(&self, id: i64, ttl: i64) {
        self.ok("LeaseGrant", json!({"ID": id, "TTL": ttl})).await;
    }

    /// Opens a stream with one watch.
    pub async fn watch(&self, request: Value) -> Stream {
        let mut stream = self.open("Watch");
        stream.send(json!({"create_request": request}));
        let response = stream.next().await;
        assert!(response["created"] == true && response["canceled"].is_null(), "{response}");
        stream
    }

    /// Sends a body to the gateway.
    pub async fn post(&self, path: &str, body: String) -> Lines {
        let response =
            self.http.post(format!("http://{}{path}", self.address)).body(body).send().await.unwrap();
        Lines { status: response.status().as_u16(), response, received: Vec::new() }
    }
}

/// A gRPC call. Dropping it cancels the call.
pub struct Stream {
    method: Option<MethodDescriptor>,
    sender: Option<mpsc::UnboundedSender<Bytes>>,
    head: BoxFuture<'static, hyper::Result<hyper::Response<Incoming>>>,
    body: Option<Incoming>,
    received: BytesMut,
}

impl Stream {
    pub fn send(&self, request: Value) {
        let request = DynamicMessage::deserialize(self.method.as_ref().unwrap().input(), request).unwrap();
        self.send_bytes(frame(&request.encode_to_vec()));
    }

    pub fn send_bytes(&self, bytes: Vec<u8>) {
        // It fails if the server has ended the call; `next` says why.
        _ = self.sender.as_ref().unwrap().send(bytes.into());
    }

    /// Sends no more requests.
    pub fn finish(&mut self) {
        self.sender = None;
    }

    /// Returns the next response, and at the end `code` and `message`. It is cancel safe.
    pub async fn next(&mut self) -> Value {
        let next = wait_for("a response", self.receive()).await;
        next.unwrap_or_else(|status| json!({"code": status.code() as i32, "message": status.message()}))
    }

    /// Returns the head and the frames of the response, in place of its messages. The call goes on.
    pub async fn raw(&mut self) -> hyper::Response<Incoming> {
        wait_for("a head", &mut self.head).await.unwrap()
    }

    async fn receive(&mut self) -> Result<Value, Status> {
        let broken = |error: hyper::Error| Status::from_error(error.into());
        if self.body.is_none() {
            let (head, body) = (&mut self.head).await.map_err(broken)?.into_parts();
            Status::from_header_map(&head.headers).map_or(Ok(()), Err)?;
            if !head.status.is_success() {
                return Err(Status::unknown(head.status.to_string()));
            }
            self.body = Some(body);
        }
        loop {
            let length = self.received.get(1..5).map(|mut length| 5 + length.get_u32() as usize);
            if let Some(length) = length.filter(|length| *length <= self.received.len()) {
                let frame = self.received.split_to(length);
                let message =
                    DynamicMessage::decode(self.method.as_ref().unwrap().output(), &frame[5..]).unwrap();
                let options = SerializeOptions::new().use_proto_field_name(true);
                return Ok(message.serialize_with_options(serde_json::value::Serializer, &options).unwrap());
            }
            let frame = self.body.as_mut().unwrap().frame().await.expect("trailers").map_err(broken)?;
            match frame.into_data() {
                Ok(data) => self.received.extend_from_slice(&data),
                Err(frame) => return Err(Status::from_header_map(frame.trailers_ref().unwrap()).unwrap()),
            }
        }
    }
}

/// A message with the prefix of gRPC.
pub fn frame(message: &[u8]) -> Vec<u8> {
    [&[0], &(message.len() as u32).to_be_bytes()[..], message].concat()
}

/// A response of the gateway.
pub struct Lines {
    pub status: u16,
    response: reqwest::Response,
    received: Vec<u8>,
}

impl Lines {
    /// Returns the next line, or null at the end.
    pub async fn next(&mut self) -> Value {
        while !self.received.contains(&b'\n')
            && let Some(chunk) = self.response.chunk().await.unwrap()
        {
            self.received.extend_from_slice(&chunk);
        }
        let end =
            self.received.iter().position(|byte| *byte == b'\n').map_or(self.received.len(), |at| at + 1);
        if end == 0 {
            Value::Null
        } else {
            serde_json::from_slice(self.received.drain(..end).as_slice()).unwrap()
        }
    }
}
