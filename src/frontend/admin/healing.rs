//! `/v2/healing`: shows and changes the settings of self-healing. Times are in seconds.

use super::parameters::{Failure, Parameters};
use crate::frontend::http::response::{self, Response};
use crate::frontend::shared::app::App;
use crate::member::{Consistency, MembersError};
use crate::replica::{Healing, HealingSettings, MEMBERS_MAX, Newcomers};
use hyper::{Method, StatusCode};
use serde_json::json;
use std::time::Duration;

const NEWCOMERS: [(&str, Newcomers); 3] =
    [("guarded", Newcomers::Guarded), ("open", Newcomers::Open), ("closed", Newcomers::Closed)];

/// Shows the settings. A `PUT` first changes those in its query.
pub(crate) async fn handle(app: &App, method: &Method, query: Option<&str>) -> Response {
    serve(app, method, query).await.unwrap_or_else(Failure::respond)
}

async fn serve(app: &App, method: &Method, query: Option<&str>) -> Result<Response, Failure> {
    if method == Method::PUT {
        let settings = parse(query)?;
        app.member.configure_healing(settings).await.map_err(|error| match error {
            MembersError::Backend(error) => error.into(),
            MembersError::Refused(error) => Failure::new(StatusCode::CONFLICT, error),
        })?;
    }
    let healing = app.member.read(Consistency::Linearizable).await?.summary.healing_settings();
    let shown = json!({
        "enabled": healing.is_on,
        "activeSize": healing.size,
        "maxMembers": healing.members_max,
        "voteDelay": healing.vote_delay.min(healing.remove_delay).as_secs_f64(),
        "removeDelay": healing.remove_delay.as_secs_f64(),
        "syncInterval": healing.sync_interval.as_secs_f64(),
        "newcomers": NEWCOMERS.iter().find(|(_, value)| *value == healing.newcomers).map(|(name, _)| name),
    });
    Ok(response::json(StatusCode::OK, format!("{shown}\n").into()))
}

fn parse(query: Option<&str>) -> Result<HealingSettings, Failure> {
    let known =
        ["enabled", "activeSize", "maxMembers", "voteDelay", "removeDelay", "syncInterval", "newcomers"];
    let given = Parameters::parse(query, &known)?;
    let count = |name| match given.get::<u32>(name)? {
        Some(count) if !(1..=MEMBERS_MAX).contains(&(count as usize)) => {
            Err(Failure::invalid(format!("{name} must be from 1 to {MEMBERS_MAX}")))
        }
        count => Ok(count),
    };
    let ms = |name, min: Duration| {
        let parse = |seconds| {
            let time = Duration::try_from_secs_f64(seconds).ok().filter(|time| *time >= min);
            time.and_then(|time| u64::try_from(time.as_millis()).ok())
                .ok_or_else(|| Failure::invalid(format!("{name} must be at least {} s", min.as_secs())))
        };
        given.get::<f64>(name)?.map(parse).transpose()
    };
    let newcomers = |text: String| {
        let found = NEWCOMERS.iter().find(|(name, _)| *name == text).map(|(_, value)| i32::from(*value));
        found.ok_or_else(|| Failure::invalid("newcomers must be guarded, open or closed"))
    };

    let settings = HealingSettings {
        is_on: given.get("enabled")?,
        size: count("activeSize")?,
        members_max: count("maxMembers")?,
        vote_delay_ms: ms("voteDelay", Healing::TIME_MIN)?,
        remove_delay_ms: ms("removeDelay", Healing::REMOVE_DELAY_MIN)?,
        sync_interval_ms: ms("syncInterval", Healing::TIME_MIN)?,
        newcomers: given.get("newcomers")?.map(newcomers).transpose()?,
    };
    if settings == HealingSettings::default() {
        return Err(Failure::invalid("the query names no setting"));
    }
    Ok(settings)
}
