//! Converts between protobuf and its JSON form.

use super::error::Result;
use crate::proto::v3::DESCRIPTORS;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use prost::Message as _;
use prost::encoding::{decode_key, decode_varint};
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor,
    MethodDescriptor,
};
use std::fmt::Write as _;
use std::sync::LazyLock;
use tonic::Status;

/// Maximum number of requests in one body. They stay in memory until the call has read them.
const REQUESTS_MAX: usize = 1_000;

static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(DESCRIPTORS).expect("the generated descriptors are valid"));

/// Finds the method with this gRPC path.
pub(super) fn describe(path: &str) -> Option<MethodDescriptor> {
    let (service, name) = path.strip_prefix('/')?.split_once('/')?;
    POOL.get_service_by_name(service)?.methods().find(|method| method.name() == name)
}

/// Converts a body to the requests of a method. As in etcd, unknown fields are ignored, and a
/// method with one request also accepts an empty body.
pub(super) fn read_requests(method: &MethodDescriptor, body: &[u8]) -> Result<Vec<Bytes>> {
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let mut reader = serde_json::Deserializer::from_slice(body);
    let mut requests = Vec::new();
    while reader.end().is_err() {
        if requests.len() == REQUESTS_MAX {
            return Err(Status::invalid_argument(format!("a body has at most {REQUESTS_MAX} requests")));
        }
        let request = DynamicMessage::deserialize_with_options(method.input(), &mut reader, &options)
            .map_err(|error| Status::invalid_argument(format!("{:.200}", error.to_string())))?;
        requests.push(request.encode_to_vec().into());
        if !method.is_client_streaming() {
            return Ok(requests);
        }
    }
    Ok(if method.is_client_streaming() { requests } else { vec![Bytes::new()] })
}

/// Appends the JSON of a response that prost has encoded: it has no default values, and the elements
/// of a list follow each other.
///
/// A `DynamicMessage` could do this too, but it allocates a map for each key of a range.
pub(super) fn write_message(out: &mut String, message: &MessageDescriptor, mut wire: &[u8]) -> Option<()> {
    out.push('{');
    let mut previous: Option<FieldDescriptor> = None;
    while !wire.is_empty() {
        let field = message.get_field(decode_key(&mut wire).ok()?.0)?;
        if previous.as_ref() == Some(&field) {
            out.push(',');
        } else {
            if let Some(previous) = previous {
                out.push_str(if previous.is_list() { "]," } else { "," });
            }
            out.extend(["\"", field.name(), if field.is_list() { "\":[" } else { "\":" }]);
        }
        write_value(out, field.kind(), &mut wire)?;
        previous = Some(field);
    }
    out.push_str(if previous.is_some_and(|field| field.is_list()) { "]}" } else { "}" });
    Some(())
}

fn write_value(out: &mut String, kind: Kind, wire: &mut &[u8]) -> Option<()> {
    let number = decode_varint(wire).ok()?;
    let mut content = || wire.split_off(..number as usize);
    match kind {
        Kind::Int64 => write!(out, "\"{}\"", number.cast_signed()).ok(),
        Kind::Uint64 => write!(out, "\"{number}\"").ok(),
        Kind::Uint32 => write!(out, "{number}").ok(),
        Kind::Bool => write!(out, "{}", number != 0).ok(),
        Kind::Enum(names) => match names.get_value(number as i32) {
            Some(value) => write!(out, "\"{}\"", value.name()).ok(),
            None => write!(out, "{}", number as i32).ok(),
        },
        Kind::String => write!(out, "{}", serde_json::Value::from(str::from_utf8(content()?).ok()?)).ok(),
        Kind::Bytes => {
            out.push('"');
            BASE64_STANDARD.encode_string(content()?, out);
            out.push('"');
            Some(())
        }
        Kind::Message(message) => write_message(out, &message, content()?),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost_reflect::{SerializeOptions, Value};

    /// A message in which each field has an extreme value.
    fn filled(descriptor: &MessageDescriptor, depth: usize) -> DynamicMessage {
        let mut message = DynamicMessage::new(descriptor.clone());
        for field in descriptor.fields().filter(|_| depth > 0) {
            let value = match field.kind() {
                Kind::Int64 => Value::I64(i64::MIN),
                Kind::Uint64 => Value::U64(u64::MAX),
                Kind::Uint32 => Value::U32(u32::MAX),
                Kind::Bool => Value::Bool(true),
                Kind::Enum(_) => Value::EnumNumber(1),
                Kind::String => Value::String("\"é\n\\".to_owned()),
                Kind::Bytes => Value::Bytes(Bytes::from_static(b"\xff\xfe\xfd\0")),
                Kind::Message(inner) => Value::Message(filled(&inner, depth - 1)),
                other => panic!("`write_value` does not know {other:?}"),
            };
            message.set_field(&field, if field.is_list() { Value::List(vec![value; 2]) } else { value });
        }
        message
    }

    #[test]
    fn each_response_has_the_standard_json_form() {
        let options = SerializeOptions::new().use_proto_field_name(true);
        for service in POOL.services() {
            for (method, depth) in service.methods().flat_map(|method| [(method.clone(), 1), (method, 4)]) {
                let message = filled(&method.output(), depth);
                let expected = message.serialize_with_options(serde_json::value::Serializer, &options);
                let mut text = String::new();
                write_message(&mut text, &method.output(), &message.encode_to_vec()).unwrap();
                assert_eq!(text.parse::<serde_json::Value>().unwrap(), expected.unwrap());
            }
        }
    }
}
