//! `user`: manages users and their roles.

use super::role;
use crate::proto::v3::{authpb, etcdserverpb as pb};
use crate::tools::cli::flags::Flag;
use crate::tools::cli::password;
use crate::tools::ctl::command::{Command, Context};
use crate::tools::ctl::error::{Error, Result};
use crate::tools::ctl::methods;

const INTERACTIVE: Flag =
    Flag::bool(&["interactive"], "With =false, the password is the first word of stdin").or("true");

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

fn read_password(context: &Context<'_>, name: &str) -> Result<String> {
    if context.line.flags.optional_bool("interactive") == Some(false) {
        let line = password::read_line(std::io::stdin().lock())?;
        return Ok(line.split_whitespace().next().unwrap_or_default().to_owned());
    }
    let password = password::ask(&format!("Password of {name}: "))?;
    if password.is_empty() {
        return Err(Error::bad_args("empty password"));
    }
    if password != password::ask(&format!("Type password of {name} again for confirmation: "))? {
        return Err(Error::bad_args("given passwords are different"));
    }
    Ok(password)
}

async fn add(context: &Context<'_>) -> Result {
    let (text, no_password) = (context.line.text(0)?, context.line.flags.bool("no-password"));
    let (name, password) = match (context.line.option("new-user-password"), text.split_once(':')) {
        _ if no_password => (text, String::new()),
        ("", Some(("", _))) => return Err(Error::bad_args("empty user name is not allowed")),
        ("", Some((name, password))) => (name, password.to_owned()),
        ("", None) => (text, read_password(context, text)?),
        (password, _) => (text, password.to_owned()),
    };
    let options = Some(authpb::UserAddOptions { no_password });
    let request = pb::AuthUserAddRequest { name: name.to_owned(), password, options, ..Default::default() };
    let reply = context.call(methods::USER_ADD, &request).await?;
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
    let request = pb::AuthUserChangePasswordRequest { name, password, ..Default::default() };
    let reply = context.call(methods::USER_CHANGE_PASSWORD, &request).await?;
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
