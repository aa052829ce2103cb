//! `lease`, and the renewal of the leases of `lock` and `elect`.

use crate::proto::v3::etcdserverpb as pb;
use crate::system::boot_time::BootTime;
use crate::tools::cli::failure::{Failure, print_warning};
use crate::tools::cli::flags::Flag;
use crate::tools::cli::log;
use crate::tools::ctl::cluster::{Cluster, Limited};
use crate::tools::ctl::command::{Command, Context};
use crate::tools::ctl::error::{BAD_CONNECTION, Error, Result};
use crate::tools::ctl::methods::{self, LEASE_KEEP_ALIVE, Reply};
use crate::tools::ctl::printer::{Format, Printer};
use crate::tools::ctl::{go, json};
use crate::v3_client::{Call, Lease, Lost};
use std::time::Duration;
use tokio::time::sleep_until;

pub(super) const COMMAND: Command =
    Command::group("lease", "Manage leases, which make keys expire", COMMANDS);

const COMMANDS: &[Command] = &[
    Command::new("grant SECONDS", 1..=1, "Create a lease", |context| Box::pin(grant(context))),
    Command::new("revoke ID", 1..=1, "Revoke a lease, and delete its keys", |context| {
        Box::pin(revoke(context))
    }),
    Command::new("timetolive ID", 1..=1, "Print a lease's remaining TTL", |context| {
        Box::pin(time_to_live(context))
    })
    .flags(&[Flag::bool(&["keys"], "Also print its keys")]),
    Command::new("list", 0..=0, "Print the IDs of all leases", |context| Box::pin(list(context))),
    Command::new("keep-alive ID", 1..=1, "Keep a lease alive until it may have ended", |context| {
        Box::pin(keep_alive(context))
    })
    .flags(&[
        Flag::bool(&["once"], "Renew it only once"),
        Flag::bool(&["keep-trying"], "Wait through an outage that is longer than the TTL"),
    ]),
];

const NOT_RENEWED: &str = "no member has renewed the lease within its TTL";

/// Limits each attempt to renew a lease, so that there is time for another member if one is frozen.
pub(super) fn renewal_calls(cluster: &Cluster, ttl: Duration) -> Limited<'_> {
    cluster.limited(if cluster.has_several_endpoints() { ttl / 4 } else { ttl })
}

/// Waits until a renewal is due, and tries it until the lease may end. Returns whether it has succeeded.
pub(super) async fn renew_when_due(lease: &mut Lease, cluster: &Cluster) -> bool {
    sleep_until(lease.next_renewal()).await;
    let renewed = lease.renew_in_time(&renewal_calls(cluster, lease.ttl), Duration::ZERO).await;
    if matches!(renewed, Err(Lost::Failed(_) | Lost::Late)) {
        cluster.give_up();
    }
    renewed.is_ok()
}

/// The result of a renewal of `lease keep-alive`.
enum Renewal {
    Confirmed(Reply),
    /// A member says that the lease is gone.
    Ended,
    /// No member has answered within the TTL.
    Late,
}

/// Waits until a renewal is due, and tries it until a member answers or the lease may end.
///
/// This process cannot tell an outage, which a lease outlasts, from its own isolation. So only a user who
/// `keeps_trying` waits beyond the TTL.
async fn renew(lease: &mut Lease, cluster: &Cluster, keeps_trying: bool) -> Result<Renewal> {
    let (calls, valid_until, mut has_warned) =
        (renewal_calls(cluster, lease.ttl), lease.valid_until(), false);
    let on_failure = |error: Error| {
        if error.is("permission denied") || error.is("authentication failed, invalid user ID or password") {
            return Err(error.with_code(BAD_CONNECTION));
        }
        if keeps_trying && valid_until.has_passed() && !std::mem::replace(&mut has_warned, true) {
            print_warning(&format!("{NOT_RENEWED} ({}); still trying", error.text));
        }
        Ok(())
    };
    let renewal = async {
        sleep_until(lease.next_renewal()).await;
        lease.renew_until_answered(&calls, Duration::ZERO, on_failure).await
    };
    let deadline = if keeps_trying { BootTime::NEVER } else { valid_until };
    let Some(answer) = deadline.limit(renewal).await else {
        cluster.give_up();
        print_warning(NOT_RENEWED);
        return Ok(Renewal::Late);
    };
    Ok(answer?.map_or(Renewal::Ended, |response| Renewal::Confirmed(Reply::new(LEASE_KEEP_ALIVE, &response))))
}

fn id(context: &Context<'_>) -> Result<i64> {
    go::parse_int(context.line.text(0)?, 16)
        .map_err(|why| Error::bad_args(format_args!("bad lease ID arg ({why}), expecting ID in Hex")))
}

/// Prints a response whose JSON has the fields of the header, and then those in `rest`.
fn print_encoded(printer: &mut Printer, reply: &Reply, rest: &str) -> Result {
    if printer.format != Format::Json {
        return printer.encoded(reply);
    }
    let header = json::field("header", "etcdserverpb.LeaseRevokeResponse", reply.bytes.clone());
    match header.strip_suffix('}').filter(|fields| *fields != "{") {
        Some(fields) => printer.say(&format_args!("{fields},{rest}}}")),
        None => printer.say(&format_args!("{{{rest}}}")),
    }
}

async fn grant(context: &Context<'_>) -> Result {
    let text = context.line.text(0)?;
    let ttl = go::parse_int(text, 10).or_else(|why| crate::text::user_input::ttl_seconds(text).ok_or(why));
    let ttl = ttl.map_err(|why| Error::bad_args(format_args!("bad TTL ({why})")))?;
    let reply = context.call(methods::LEASE_GRANT, &pb::LeaseGrantRequest { ttl, id: 0 }).await;
    let (reply, mut printer) = (reply.map_err(|error| error.during("grant lease"))?, context.printer());
    let pb::LeaseGrantResponse { header, id, ttl, error } = reply.decode()?;
    if !printer.is_text() {
        let rest = format!(r#""ID":{id},"TTL":{ttl},"Error":{}"#, json::string(&error));
        return print_encoded(&mut printer, &reply, &rest);
    }
    push_lease(&mut printer, header, id, ttl, &format!("granted with TTL({ttl}s)"));
    printer.flush()
}

fn push_lease(printer: &mut Printer, header: Option<pb::ResponseHeader>, id: i64, ttl: i64, text: &str) {
    printer.header(header);
    printer.lease_field("ID", id);
    printer.field("TTL", &ttl);
    if printer.is_simple() {
        printer.line(&format_args!("lease {} {text}", go::lease_id(id)));
    }
}

async fn revoke(context: &Context<'_>) -> Result {
    let id = id(context)?;
    let reply = context.call(methods::LEASE_REVOKE, &pb::LeaseRevokeRequest { id }).await;
    let reply = reply.map_err(|error| error.during("revoke lease"))?;
    context.printer().confirm(&reply, &format_args!("lease {} revoked", go::lease_id(id)))
}

async fn time_to_live(context: &Context<'_>) -> Result {
    let request = pb::LeaseTimeToLiveRequest { id: id(context)?, keys: context.line.flags.bool("keys") };
    let reply = context.call(methods::LEASE_TIME_TO_LIVE, &request).await;
    let (reply, mut printer) = (reply.map_err(|error| error.with_code(BAD_CONNECTION))?, context.printer());
    let pb::LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, keys } = reply.decode()?;
    let text = format!("lease {} granted with TTL({granted_ttl}s), remaining({ttl}s)", go::lease_id(id));
    match printer.format {
        Format::Simple if (granted_ttl, ttl) == (0, -1) => {
            push_lease(&mut printer, header, id, ttl, "already expired");
        }
        Format::Simple if request.keys => {
            printer.bytes(&[text.as_bytes(), b", attached keys([", &keys.join(&b' '), b"])"]);
        }
        Format::Simple => printer.line(&text),
        Format::Fields => {
            push_lease(&mut printer, header, id, ttl, "");
            printer.field("GrantedTTL", &granted_ttl);
            for key in &keys {
                printer.quoted_field("Key", key);
            }
        }
        _ => {
            let keys = json::field("keys", "etcdserverpb.LeaseTimeToLiveResponse", reply.bytes.clone());
            let rest = format!(r#""id":{id},"ttl":{ttl},"granted-ttl":{granted_ttl},"keys":{keys}"#);
            return print_encoded(&mut printer, &reply, &rest);
        }
    }
    printer.flush()
}

async fn list(context: &Context<'_>) -> Result {
    let reply = context.call(methods::LEASE_LEASES, &()).await;
    let (reply, mut printer) = (reply.map_err(|error| error.with_code(BAD_CONNECTION))?, context.printer());
    let pb::LeaseLeasesResponse { header, leases } = reply.decode()?;
    if !printer.is_text() {
        let items: Vec<String> = leases.iter().map(|lease| format!(r#"{{"id":{}}}"#, lease.id)).collect();
        return print_encoded(&mut printer, &reply, &format!(r#""leases":[{}]"#, items.join(",")));
    }
    printer.header(header);
    if printer.is_simple() {
        printer.line(&format_args!("found {} leases", leases.len()));
    }
    for lease in leases {
        printer.lease_field("ID", lease.id);
        if printer.is_simple() {
            printer.line(&go::lease_id(lease.id));
        }
    }
    printer.flush()
}

async fn keep_alive(context: &Context<'_>) -> Result {
    let (id, cluster) = (id(context)?, context.lasting_cluster().await?);
    if context.line.flags.bool("once") {
        return match first_renewal(&cluster, id).await? {
            (_, Renewal::Confirmed(reply)) => print_renewal(&mut context.printer(), &reply),
            _ => Err(Error::new(BAD_CONNECTION, "etcdserver: requested lease not found")),
        };
    }
    log::queue_stderr()?;
    log::queue_stdout()?;
    tokio::select! {
        ended = Box::pin(renew_until_end(context, &cluster, id)) => ended,
        error = log::stdout_error() => Err(Failure::from(error).into()),
    }
}

/// As in etcd's tool, the end of the lease is no error.
async fn renew_until_end(context: &Context<'_>, cluster: &Cluster, id: i64) -> Result {
    let (mut lease, mut renewal) = first_renewal(cluster, id).await?;
    if lease.valid_until().remaining() < lease.ttl * 2 / 3 {
        // Connecting took long. Another renewal shows how long the lease lasts.
        (lease, renewal) = first_renewal(cluster, id).await?;
    }

    let mut printer = context.printer();
    let state = loop {
        match renewal {
            Renewal::Confirmed(reply) => print_renewal(&mut printer, &reply)?,
            Renewal::Ended => break "expired or revoked",
            Renewal::Late => break "may be expired or revoked",
        }
        renewal = renew(&mut lease, cluster, context.line.flags.bool("keep-trying")).await?;
    };
    if printer.is_simple() {
        printer.line(&format_args!("lease {} {state}.", go::lease_id(id)));
    }
    printer.flush()
}

/// Renews a lease whose TTL is not known yet.
async fn first_renewal(cluster: &Cluster, id: i64) -> Result<(Lease, Renewal)> {
    let call = Call::new(LEASE_KEEP_ALIVE.path, LEASE_KEEP_ALIVE.kind, &pb::LeaseKeepAliveRequest { id });
    let sent = BootTime::now();
    let reply = cluster.call_within(call, cluster.limit(methods::LEASE_GRANT)).await;
    let reply = reply.map_err(|error| error.with_code(BAD_CONNECTION))?;
    let lease = Lease::confirmed(id, reply.decode::<pb::LeaseKeepAliveResponse>()?.ttl, sent);
    Ok((lease, if lease.ttl.is_zero() { Renewal::Ended } else { Renewal::Confirmed(reply) }))
}

fn print_renewal(printer: &mut Printer, reply: &Reply) -> Result {
    let pb::LeaseKeepAliveResponse { header, id, ttl } = reply.decode()?;
    if !printer.is_text() {
        return print_encoded(printer, reply, &format!(r#""ID":{id},"TTL":{ttl}"#));
    }
    push_lease(printer, header, id, ttl, &format!("keepalived with TTL({ttl})"));
    printer.flush()
}
