//! `auth`: switches authentication on and off.

use crate::proto::v3::etcdserverpb as pb;
use crate::tools::ctl::command::{Command, Context};
use crate::tools::ctl::error::Result;
use crate::tools::ctl::methods;

pub(super) const COMMAND: Command = Command::group("auth", "Enable or disable authentication", COMMANDS);

const COMMANDS: &[Command] = &[
    Command::new("enable", 0..=0, "Require authentication for all requests", |context| {
        Box::pin(enable(context))
    })
    .notes("The root user must exist. It is granted the root role if necessary."),
    Command::new("disable", 0..=0, "Disable authentication, and give everyone full access", |context| {
        Box::pin(disable(context))
    }),
    Command::new("status", 0..=0, "Print whether authentication is enabled", |context| {
        Box::pin(status(context))
    }),
];

async fn enable(context: &Context<'_>) -> Result {
    let (cluster, root) = (context.cluster().await?, || "root".to_owned());
    match cluster.call(methods::AUTH_ENABLE, &()).await {
        Err(error) if error.is("root user does not have root role") => {
            match cluster.call(methods::ROLE_ADD, &pb::AuthRoleAddRequest { name: root() }).await {
                Err(error) if !error.is("role name already exists") => return Err(error),
                _ => {}
            }
            let grant = pb::AuthUserGrantRoleRequest { user: root(), role: root() };
            cluster.call(methods::USER_GRANT_ROLE, &grant).await?;
            cluster.call(methods::AUTH_ENABLE, &()).await?
        }
        enabled => enabled?,
    };
    context.printer().say(&"Authentication Enabled")
}

async fn disable(context: &Context<'_>) -> Result {
    context.call(methods::AUTH_DISABLE, &()).await?;
    context.printer().say(&"Authentication Disabled")
}

async fn status(context: &Context<'_>) -> Result {
    let reply = context.call(methods::AUTH_STATUS, &()).await?;
    let pb::AuthStatusResponse { enabled, auth_revision, .. } = reply.decode()?;
    let text = format!("Authentication Status: {enabled}\nAuthRevision: {auth_revision}");
    context.printer().summary(&reply, &text)
}
