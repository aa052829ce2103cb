//! Prints responses as Go's `encoding/json` prints their structs.
//!
//! This is not the JSON of protobuf: numbers have no quotes, enums are numbers, and fields have the names
//! of the `.proto` files.

use super::error::{Error, FAILED, Result};
use super::methods::Reply;
use crate::proto::v3::DESCRIPTORS;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::{DescriptorPool, DynamicMessage, ReflectMessage as _, Value};
use std::fmt::Write as _;
use std::sync::LazyLock;

static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(DESCRIPTORS).expect("the generated descriptors are valid"));

/// The fields that `--hex` changes in the responses about members.
const IDS: [&str; 3] = ["cluster_id", "member_id", "ID"];

/// Returns the object for a response.
pub(super) fn reply(reply: &Reply, has_hex_ids: bool) -> Result<String> {
    let (service, name) = reply.path[1..].split_once('/').unwrap_or_default();
    let service = POOL.get_service_by_name(service);
    let method = service.and_then(|service| service.methods().find(|method| method.name() == name));
    let descriptor = method.expect("each method has a descriptor").output();
    let message = DynamicMessage::decode(descriptor, reply.bytes.clone());
    let message = message.map_err(|error| Error::new(FAILED, format_args!("invalid response: {error}")))?;
    let mut text = String::new();
    push_message(&mut text, &message, has_hex_ids);
    Ok(text)
}

/// Returns the value of one field of a response, or `null` if it is empty.
pub(super) fn field(name: &str, type_name: &str, encoded: bytes::Bytes) -> String {
    let descriptor = POOL.get_message_by_name(type_name).expect("each message has a descriptor");
    let message = DynamicMessage::decode(descriptor, encoded).ok();
    let mut text = String::new();
    match message.as_ref().filter(|it| it.has_field_by_name(name)).and_then(|it| it.get_field_by_name(name)) {
        Some(value) => push_value(&mut text, &value, false),
        None => text.push_str("null"),
    }
    text
}

pub(super) fn string(text: &str) -> String {
    let mut quoted = serde_json::Value::from(text).to_string();
    for c in ['<', '>', '&', '\u{2028}', '\u{2029}'] {
        quoted = quoted.replace(c, &format!("\\u{:04x}", u32::from(c)));
    }
    quoted
}

/// Go prints an empty list as `null`.
pub(super) fn list(items: &[String]) -> String {
    if items.is_empty() { "null".to_owned() } else { format!("[{}]", items.join(",")) }
}

fn push_message(text: &mut String, message: &DynamicMessage, has_hex_ids: bool) {
    let is_oneof = message.descriptor().name() == "ResponseOp";
    text.push_str(if is_oneof { "{\"Response\":{" } else { "{" });
    for (position, (field, value)) in message.fields().enumerate() {
        let _ = write!(text, "{}\"{}\":", if position == 0 { "" } else { "," }, field.name());
        match value {
            Value::U64(id) if has_hex_ids && IDS.contains(&field.name()) => {
                let _ = write!(text, "\"{id:x}\"");
            }
            _ => push_value(text, value, has_hex_ids),
        }
    }
    text.push_str(if is_oneof { "}}" } else { "}" });
}

fn push_value(text: &mut String, value: &Value, has_hex_ids: bool) {
    let _ = match value {
        Value::Bool(value) => write!(text, "{value}"),
        Value::I32(value) | Value::EnumNumber(value) => write!(text, "{value}"),
        Value::I64(value) => write!(text, "{value}"),
        Value::U32(value) => write!(text, "{value}"),
        Value::U64(value) => write!(text, "{value}"),
        Value::String(value) => text.write_str(&string(value)),
        Value::Bytes(value) => write!(text, "\"{}\"", STANDARD.encode(value)),
        Value::Message(message) => return push_message(text, message, has_hex_ids),
        Value::List(items) => {
            for (position, item) in items.iter().enumerate() {
                text.push(if position == 0 { '[' } else { ',' });
                push_value(text, item, has_hex_ids);
            }
            text.write_char(']')
        }
        // The API has no such fields.
        Value::F32(_) | Value::F64(_) | Value::Map(_) => text.write_str("null"),
    };
}
