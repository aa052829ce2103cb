//! `role`: manages roles and their rights.

use super::keys;
use crate::embed::v3::Keys;
use crate::proto::v3::authpb::Permission;
use crate::proto::v3::authpb::permission::Type;
use crate::proto::v3::etcdserverpb as pb;
use crate::tools::ctl::cluster::Cluster;
use crate::tools::ctl::command::{Command, Context};
use crate::tools::ctl::error::{Error, Result};
use crate::tools::ctl::printer::{Format, Printer};
use crate::tools::ctl::{go, methods};
use bytes::Bytes;

pub(super) const COMMAND: Command = Command::group("role", "Manage roles", COMMANDS);

const COMMANDS: &[Command] = &[
    Command::new("add ROLE", 1..=1, "Create a role", |context| Box::pin(add(context))),
    Command::new("get ROLE", 1..=1, "Print a role's permissions", |context| {
        Box::pin(async {
            print(&context.cluster().await?, &mut context.printer(), context.line.text(0)?).await
        })
    }),
    Command::new("list", 0..=0, "Print the names of all roles", |context| Box::pin(list(context))),
    Command::new(
        "grant-permission ROLE read|write|readwrite KEY [END]",
        3..=4,
        "Grant a permission to a role",
        |context| Box::pin(grant(context)),
    )
    .flags(&[keys::PREFIX, keys::FROM_KEY]),
    Command::new("revoke-permission ROLE KEY [END]", 2..=3, "Revoke a permission from a role", |context| {
        Box::pin(revoke(context))
    })
    .flags(&[keys::PREFIX, keys::FROM_KEY]),
    Command::new("delete ROLE", 1..=1, "Delete a role", |context| Box::pin(delete(context))),
];

async fn add(context: &Context<'_>) -> Result {
    let role = context.line.text(0)?;
    let reply = context.call(methods::ROLE_ADD, &pb::AuthRoleAddRequest { name: role.to_owned() }).await?;
    context.printer().confirm(&reply, &format_args!("Role {role} created"))
}

/// Prints the rights of a role.
pub(super) async fn print(cluster: &Cluster, printer: &mut Printer, role: &str) -> Result {
    let reply = cluster.call(methods::ROLE_GET, &pb::AuthRoleGetRequest { role: role.to_owned() }).await?;
    let pb::AuthRoleGetResponse { header, perm: mut rights } = reply.decode()?;
    match printer.format {
        Format::Simple => {
            if role == "root" && rights.is_empty() {
                rights.push(Permission {
                    perm_type: Type::Readwrite.into(),
                    key: Bytes::new(),
                    range_end: "\0".into(),
                });
            }
            printer.bytes(&[b"Role ", role.as_bytes()]);
            for (title, other) in [("KV Read:", Type::Write), ("KV Write:", Type::Read)] {
                printer.line(&title);
                for Permission { key, range_end, .. } in rights.iter().filter(|it| it.perm_type() != other) {
                    let is_prefix = !key.is_empty() && Keys::prefix(key).range_end == range_end;
                    let note = if is_prefix { [b" (prefix ", &key[..], b")"].concat() } else { Vec::new() };
                    printer.indented(&[&describe(key, range_end), &note]);
                }
            }
        }
        Format::Fields => {
            printer.header(header);
            for right in rights {
                printer.field("PermType", &format_args!(" {}", right.perm_type().as_str_name()));
                printer.quoted_field("Key", &right.key);
                printer.quoted_field("RangeEnd", &right.range_end);
            }
        }
        _ => return printer.encoded(&reply),
    }
    printer.flush()
}

fn describe(key: &[u8], end: &[u8]) -> Vec<u8> {
    match end {
        [] => key.to_vec(),
        [0] => [b"[", key, b", <open ended>"].concat(),
        _ => [b"[", key, b", ", end, b")"].concat(),
    }
}

async fn list(context: &Context<'_>) -> Result {
    let (reply, mut printer) = (context.call(methods::ROLE_LIST, &()).await?, context.printer());
    let pb::AuthRoleListResponse { header, roles } = reply.decode()?;
    match printer.format {
        Format::Simple => roles.iter().for_each(|role| printer.bytes(&[role.as_bytes()])),
        Format::Fields => {
            printer.header(header);
            let quoted = roles.iter().map(|role| go::quote(role.as_bytes()));
            printer.line(&quoted.fold("\"Roles\" :".to_owned(), |line, role| line + " " + &role));
        }
        _ => return printer.encoded(&reply),
    }
    printer.flush()
}

/// Returns the keys that the arguments from this position on describe.
fn range(context: &Context<'_>, position: usize) -> Result<(Bytes, Bytes)> {
    let (key, end) = keys::range(&context.line, &context.line.args[position..])?;
    Ok((if key.is_empty() { "\0".into() } else { key }, end))
}

async fn grant(context: &Context<'_>) -> Result {
    let (role, access) = (context.line.text(0)?, context.line.text(1)?);
    let access = Type::from_str_name(&access.to_uppercase())
        .ok_or_else(|| Error::bad_args(format_args!("invalid permission type: {access}")))?;
    let (key, range_end) = range(context, 2)?;
    let perm = Some(Permission { perm_type: access.into(), key, range_end });
    let request = pb::AuthRoleGrantPermissionRequest { name: role.to_owned(), perm };
    let reply = context.call(methods::ROLE_GRANT_PERMISSION, &request).await?;
    context.printer().confirm(&reply, &format_args!("Role {role} updated"))
}

async fn revoke(context: &Context<'_>) -> Result {
    let (role, (key, range_end)) = (context.line.text(0)?, range(context, 1)?);
    let noun = if range_end.is_empty() { "key" } else { "range" };
    let keys = String::from_utf8_lossy(&describe(&context.line.args[1], &range_end)).into_owned();
    let request = pb::AuthRoleRevokePermissionRequest { role: role.to_owned(), key, range_end };
    let reply = context.call(methods::ROLE_REVOKE_PERMISSION, &request).await?;
    context
        .printer()
        .confirm(&reply, &format_args!("Permission of {noun} {keys} is revoked from role {role}"))
}

async fn delete(context: &Context<'_>) -> Result {
    let role = context.line.text(0)?;
    let reply =
        context.call(methods::ROLE_DELETE, &pb::AuthRoleDeleteRequest { role: role.to_owned() }).await?;
    context.printer().confirm(&reply, &format_args!("Role {role} deleted"))
}
