//! `user`: manages users and their roles.

use super::role;
use crate::proto::v3::{authpb, etcdserverpb as pb};
use crate::tools::cli::flags::Flag;
use crate::tools::cli::password;
use crate::tools::ctl::command::{Command, Context};
use crate::tools::ctl::error::{Error, Result};
use crate::tools::ctl::methods::{self, Method, Reply};
use std::io::IsTerminal as _;

const INTERACTIVE: Flag =
    Flag::bool(&["interactive"], "With =false, the password is the line on stdin").or("true");

pub(super) const COMMAND: Command = Command::group("user", "Manage users", COMMANDS);

const COMMANDS: &[Command] = &[
    Command::new("add NAME[:PASSWORD]", 1..=1, "Create a user", |context| Box::pin(add(context))).flags(&[
        INTERACTIVE,
        Flag::text(&["new-user-password"], "The password; NAME may then contain a colon"),
        Flag::bool(&["no-password"], "The user can only log in with a certificate"),
    ]),
    Command::new("get NAME", 1..=1, "Print a user's roles", |context| Box::pin(get(context)))
        .flags(&[Flag::bool(&["detail"], "Also print each role's permissions")]),
    Command::new("list", 0..=0, "Print the names of all users", |context| Box::pin(list(context))),
    Command::new("passwd NAME", 1..=1, "Change a password", |context| Box::pin(passwd(context)))
        .flags(&[INTERACTIVE]),
    Command::new("grant-role NAME ROLE", 2..=2, "Grant a role to a user", |context| Box::pin(grant(context))),
    Command::new("revoke-role NAME ROLE", 2..=2, "Revoke a role from a user", |context| {
        Box::pin(revoke(context))
    }),
    Command::new("delete NAME", 1..=1, "Delete a user", |context| Box::pin(delete(context))),
];

fn is_interactive(context: &Context<'_>) -> bool {
    context.line.flags.optional_bool("interactive") != Some(false)
}

fn read_password(context: &Context<'_>, name: &str) -> Result<String> {
    if !is_interactive(context) {
        return Ok(password::read_line(std::io::stdin().lock())?);
    }
    let password = password::ask(&format!("Password of {name}: "))?;
    if !password.is_empty()
        && password != password::ask(&format!("Type password of {name} again for confirmation: "))?
    {
        return Err(Error::bad_args("given passwords are different"));
    }
    Ok(password)
}

/// Makes a call with a password that [`read_password`] has returned.
async fn store(
    context: &Context<'_>,
    method: Method,
    request: &impl prost::Message,
    new: &str,
) -> Result<Reply> {
    // The login may read the next line.
    let cluster = context.cluster().await?;
    password::check_end_of_input(new).map_err(Error::bad_args)?;
    cluster.call(method, request).await
}

async fn add(context: &Context<'_>) -> Result {
    let (text, no_password) = (context.line.text(0)?, context.line.flags.bool("no-password"));
    let (name, given) = match (context.line.flags.text("new-user-password"), text.split_once(':')) {
        (None | Some(""), _) if no_password => (text, Some("")),
        (Some(_), _) if no_password => {
            return Err(Error::bad_args("--no-password and --new-user-password are mutually exclusive"));
        }
        (None, Some(("", _))) => return Err(Error::bad_args("empty user name is not allowed")),
        (None, Some((name, password))) => (name, Some(password)),
        (password, _) => (text, password),
    };
    let password = given.map_or_else(|| read_password(context, name), |given| Ok(given.to_owned()))?;
    // At the terminal of etcd's tool, an empty line creates a user for a certificate.
    let is_typed = given.is_none() && std::io::stdin().is_terminal() && !is_interactive(context);
    let no_password = no_password || (context.defaults.is_edition && is_typed && password.is_empty());
    let options = Some(authpb::UserAddOptions { no_password });
    let request = pb::AuthUserAddRequest { name: name.to_owned(), password, options, ..Default::default() };
    if !no_password {
        password::check_new(&request.password).map_err(Error::bad_args)?;
    }
    let reply = match given {
        Some(_) => context.call(methods::USER_ADD, &request).await?,
        None => store(context, methods::USER_ADD, &request, &request.password).await?,
    };
    context.printer().confirm(&reply, &format_args!("User {name} created"))
}

async fn get(context: &Context<'_>) -> Result {
    let (name, cluster, mut printer) = (context.line.text(0)?, context.cluster().await?, context.printer());
    let reply = cluster.call(methods::USER_GET, &pb::AuthUserGetRequest { name: name.to_owned() }).await?;
    let roles = reply.decode::<pb::AuthUserGetResponse>()?.roles;
    if !context.line.flags.bool("detail") {
        let line = [&["Roles:".to_owned()], roles.as_slice()].concat().join(" ");
        return printer.summary(&reply, &format_args!("User: {name}\n{line}"));
    }
    printer.say(&format_args!("User: {name}"))?;
    for role in roles {
        printer.say(&"")?;
        role::print(&cluster, &mut printer, &role).await?;
    }
    Ok(())
}

async fn list(context: &Context<'_>) -> Result {
    let (reply, mut printer) = (context.call(methods::USER_LIST, &()).await?, context.printer());
    if !printer.is_simple() {
        return printer.encoded(&reply);
    }
    for name in reply.decode::<pb::AuthUserListResponse>()?.users {
        printer.bytes(&[name.as_bytes()]);
    }
    printer.flush()
}

async fn passwd(context: &Context<'_>) -> Result {
    let name = context.line.text(0)?.to_owned();
    let password = read_password(context, &name)?;
    password::check_new(&password).map_err(Error::bad_args)?;
    let request = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
    let reply = store(context, methods::USER_CHANGE_PASSWORD, &request, &request.password).await?;
    context.printer().confirm(&reply, &"Password updated")
}

async fn grant(context: &Context<'_>) -> Result {
    let (user, role) = (context.line.text(0)?, context.line.text(1)?);
    let request = pb::AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() };
    let reply = context.call(methods::USER_GRANT_ROLE, &request).await?;
    context.printer().confirm(&reply, &format_args!("Role {role} is granted to user {user}"))
}

async fn revoke(context: &Context<'_>) -> Result {
    let (user, role) = (context.line.text(0)?, context.line.text(1)?);
    let request = pb::AuthUserRevokeRoleRequest { name: user.to_owned(), role: role.to_owned() };
    let reply = context.call(methods::USER_REVOKE_ROLE, &request).await?;
    context.printer().confirm(&reply, &format_args!("Role {role} is revoked from user {user}"))
}

async fn delete(context: &Context<'_>) -> Result {
    let name = context.line.text(0)?;
    let reply =
        context.call(methods::USER_DELETE, &pb::AuthUserDeleteRequest { name: name.to_owned() }).await?;
    context.printer().confirm(&reply, &format_args!("User {name} deleted"))
}
