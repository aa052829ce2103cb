//! Describes the services to tools such as grpcurl.

use crate::frontend::shared::grpc_status;
use crate::proto::v3::DESCRIPTORS;
use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Frame;
use hyper::{Request, Response};
use std::convert::Infallible;
use std::sync::LazyLock;
use tonic::Status;
use tonic::body::Body;
use tonic_reflection::server::Builder;
use tower::ServiceExt as _;
use tower::util::BoxCloneSyncService;

/// A request contains only the name of a file or a type.
const REQUEST_BYTES_MAX: usize = 1024;

type Service = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

static V1: LazyLock<Service> = LazyLock::new(|| {
    let service = builder().build_v1().expect("the generated descriptors are valid");
    Service::new(service.max_decoding_message_size(REQUEST_BYTES_MAX))
});

static V1_ALPHA: LazyLock<Service> = LazyLock::new(|| {
    let service = builder().build_v1alpha().expect("the generated descriptors are valid");
    Service::new(service.max_decoding_message_size(REQUEST_BYTES_MAX))
});

fn builder() -> Builder<'static> {
    Builder::configure()
        .register_encoded_file_descriptor_set(DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
}

pub(super) fn find(path: &str) -> Option<Service> {
    match path {
        "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo" => Some(V1.clone()),
        "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo" => Some(V1_ALPHA.clone()),
        _ => None,
    }
}

pub(super) async fn respond(service: Service, request: Request<Body>) -> Response<Body> {
    let Ok(response) = service.oneshot(request).await;
    // tonic has written the status in its own way, in the head or in the trailers.
    if let Some(status) = Status::from_header_map(response.headers()) {
        return grpc_status::response(&status);
    }
    let rewrite = |frame: Frame<Bytes>| match frame.trailers_ref().and_then(Status::from_header_map) {
        Some(status) => Frame::trailers(grpc_status::trailers(&status)),
        None => frame,
    };
    response.map(|body| Body::new(body.map_frame(rewrite)))
}
