//! `user add`, `get`, `list`, `remove`, `grant`, `revoke` and `passwd`.

use super::{client, failure, no_arguments, report};
use crate::tools::cli::failure::Failure;
use crate::tools::cli::flags::Flag;
use crate::tools::cli::password;
use crate::tools::cli::terminal;
use crate::tools::v2::command::{Command, Context};
use std::io::{self, Write as _};

pub(in crate::tools::v2::commands) const COMMAND: Command =
    Command::group("user", "user add, grant and revoke subcommands", SUBCOMMANDS);

const ROLES: &[Flag] = &[Flag::list(&["roles"], "List of roles to grant or revoke")];

const SUBCOMMANDS: &[Command] = &[
    Command::write("add", "add a new user for the etcd cluster", "<user>", |context| Box::pin(add(context))),
    Command::new("get", "get details for a user", "<user>", |context| Box::pin(get(context))),
    Command::new("list", "list all current users", "", |context| Box::pin(list(context))),
    Command::write("remove", "remove a user for the etcd cluster", "<user>", |context| {
        Box::pin(remove(context))
    }),
    Command::write("grant", "grant roles to an etcd user", "<user>", |context| Box::pin(grant(context)))
        .flags(ROLES),
    Command::write("revoke", "revoke roles for an etcd user", "<user>", |context| Box::pin(revoke(context)))
        .flags(ROLES),
    Command::write("passwd", "change password for a user", "<user>", |context| Box::pin(passwd(context))),
];

fn name<'a>(context: &'a Context<'_>) -> Result<&'a str, Failure> {
    match context.command.args.as_slice() {
        [name] => Ok(name),
        _ => Err(failure("Please provide a username")),
    }
}

fn ask_new() -> Result<String, Failure> {
    let password = password::ask("New password: ")?;
    password::check_end_of_input(&password).map_err(failure)?;
    Ok(password)
}

fn check_new(name: &str, password: &str) -> Result<(), Failure> {
    // The words are those of etcd's tool.
    if password.is_empty() {
        return Err(failure(format_args!("auth: Cannot create user {name} with an empty password")));
    }
    password::check_new(password).map_err(failure)
}

async fn add(context: &Context<'_>) -> Result<(), Failure> {
    let name = name(context)?;
    let client = client(context).await?;
    let (name, password) = match name.split_once(':') {
        Some((name, password)) => (name, password.to_owned()),
        None => (name, ask_new()?),
    };
    check_new(name, &password)?;
    report(client.user_add(name, &password).await, format_args!("User {name} created"))
}

async fn get(context: &Context<'_>) -> Result<(), Failure> {
    let name = name(context)?;
    let user = client(context).await?.user(name).await.map_err(failure)?;
    // As in etcd's tool, there is an additional space for each role.
    let spaces = " ".repeat(user.roles.len());
    Ok(writeln!(
        io::stdout(),
        "User: {}\nRoles: {spaces}{}",
        terminal::key(&user.name),
        terminal::key(&user.roles.join(" "))
    )?)
}

async fn list(context: &Context<'_>) -> Result<(), Failure> {
    no_arguments(context)?;
    let mut out = io::stdout();
    for user in client(context).await?.users().await.map_err(failure)? {
        writeln!(out, "{}", terminal::key(&user.name))?;
    }
    Ok(())
}

async fn remove(context: &Context<'_>) -> Result<(), Failure> {
    let name = name(context)?;
    report(client(context).await?.user_remove(name).await, format_args!("User {name} removed"))
}

fn roles<'a>(context: &'a Context<'_>) -> Result<&'a [String], Failure> {
    match context.command.list("roles") {
        [] => Err(failure("No roles specified; please use `--roles`")),
        roles => Ok(roles),
    }
}

async fn grant(context: &Context<'_>) -> Result<(), Failure> {
    let (roles, name) = (roles(context)?, name(context)?);
    report(client(context).await?.user_grant(name, roles).await, format_args!("User {name} updated"))
}

async fn revoke(context: &Context<'_>) -> Result<(), Failure> {
    let (roles, name) = (roles(context)?, name(context)?);
    report(client(context).await?.user_revoke(name, roles).await, format_args!("User {name} updated"))
}

async fn passwd(context: &Context<'_>) -> Result<(), Failure> {
    let name = name(context)?;
    let client = client(context).await?;
    let password = ask_new()?;
    check_new(name, &password)?;
    // The same request would create a missing user.
    client.user(name).await.map_err(failure)?;
    report(client.user_add(name, &password).await, "Password updated")
}
