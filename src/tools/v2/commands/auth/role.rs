//! `role add`, `get`, `list`, `remove`, `grant` and `revoke`.

use super::{client, failure, no_arguments, report};
use crate::text::go::clean_path;
use crate::tools::cli::failure::Failure;
use crate::tools::cli::flags::Flag;
use crate::tools::cli::terminal;
use crate::tools::v2::command::{Command, Context};
use crate::v2_client::Role;
use std::io::{self, Write as _};

pub(in crate::tools::v2::commands) const COMMAND: Command =
    Command::group("role", "role add, grant and revoke subcommands", SUBCOMMANDS);

const GRANT: &[Flag] = &[
    Flag::text(&["path"], "Path granted for the role to access"),
    Flag::bool(&["read"], "Grant read-only access"),
    Flag::bool(&["write"], "Grant write-only access"),
    Flag::bool(&["readwrite", "rw"], "Grant read-write access"),
];

const REVOKE: &[Flag] = &[
    Flag::text(&["path"], "Path revoked for the role to access"),
    Flag::bool(&["read"], "Revoke read access"),
    Flag::bool(&["write"], "Revoke write access"),
    Flag::bool(&["readwrite", "rw"], "Revoke read-write access"),
];

const SUBCOMMANDS: &[Command] = &[
    Command::write("add", "add a new role for the etcd cluster", "<role>", |context| Box::pin(add(context))),
    Command::new("get", "get details for a role", "<role>", |context| Box::pin(get(context))),
    Command::new("list", "list all roles", "", |context| Box::pin(list(context))),
    Command::write("remove", "remove a role from the etcd cluster", "<role>", |context| {
        Box::pin(remove(context))
    }),
    Command::write("grant", "grant path matches to an etcd role", "<role>", |context| {
        Box::pin(grant(context))
    })
    .flags(GRANT),
    Command::write("revoke", "revoke path matches for an etcd role", "<role>", |context| {
        Box::pin(revoke(context))
    })
    .flags(REVOKE),
];

fn name<'a>(context: &'a Context<'_>) -> Result<&'a str, Failure> {
    match context.command.args.as_slice() {
        [name] => Ok(name),
        _ => Err(failure("Please provide a role name")),
    }
}

async fn add(context: &Context<'_>) -> Result<(), Failure> {
    let name = name(context)?;
    let client = client(context).await?;
    if client.role(name).await.is_ok() {
        return Err(failure(format_args!("Role {name} already exists")));
    }
    report(client.role_add(name).await, format_args!("Role {name} created"))
}

async fn get(context: &Context<'_>) -> Result<(), Failure> {
    let name = name(context)?;
    let role = client(context).await?.role(name).await.map_err(failure)?;
    let lines = |patterns: &[String]| {
        patterns.iter().map(|text| format!("\t{}\n", terminal::key(text))).collect::<Vec<_>>().concat()
    };
    let (read, write) = (lines(&role.read), lines(&role.write));
    Ok(write!(io::stdout(), "Role: {}\nKV Read:\n{read}KV Write:\n{write}", terminal::key(&role.name))?)
}

async fn list(context: &Context<'_>) -> Result<(), Failure> {
    no_arguments(context)?;
    let mut out = io::stdout();
    for role in client(context).await?.roles().await.map_err(failure)? {
        writeln!(out, "{}", terminal::key(&role.name))?;
    }
    Ok(())
}

async fn remove(context: &Context<'_>) -> Result<(), Failure> {
    let name = name(context)?;
    report(client(context).await?.role_remove(name).await, format_args!("Role {name} removed"))
}

/// The rights of the command line.
fn rights(context: &Context<'_>) -> Result<Role, Failure> {
    let path = context.command.text("path").unwrap_or_default();
    if path.is_empty() {
        return Err(failure("No path specified; please use `--path`"));
    }
    let canonical = String::from_utf8_lossy(&clean_path(path.as_bytes())).into_owned();
    if canonical != path {
        return Err(failure(format_args!("Not canonical path; please use `--path={canonical}`")));
    }
    let [read, write, both] = ["read", "write", "readwrite"].map(|flag| context.command.bool(flag));
    if u8::from(read) + u8::from(write) + u8::from(both) != 1 {
        return Err(failure("Please specify exactly one of --read, --write or --readwrite"));
    }
    let patterns = |given: bool| if given { vec![path.to_owned()] } else { Vec::new() };
    Ok(Role { name: name(context)?.to_owned(), read: patterns(read || both), write: patterns(write || both) })
}

/// Returns the pattern without its `*` if it also covers keys beside a directory.
fn covers_siblings(pattern: &str) -> Option<&str> {
    pattern.strip_suffix('*').filter(|path| !path.ends_with('/'))
}

async fn grant(context: &Context<'_>) -> Result<(), Failure> {
    let rights = rights(context)?;
    let client = client(context).await?;
    client.role(&rights.name).await.map_err(failure)?;
    report(client.role_grant(&rights).await, format_args!("Role {} updated", rights.name))?;
    if let Some(path) = rights.read.iter().chain(&rights.write).find_map(|path| covers_siblings(path)) {
        writeln!(
            io::stderr(),
            "Note: {path}* also covers {path}bar. {path}/* covers only the keys below {path}"
        )?;
    }
    Ok(())
}

async fn revoke(context: &Context<'_>) -> Result<(), Failure> {
    let rights = rights(context)?;
    let client = client(context).await?;
    client.role(&rights.name).await.map_err(failure)?;
    report(client.role_revoke(&rights).await, format_args!("Role {} updated", rights.name))
}
