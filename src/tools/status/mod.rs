//! `quorate status`: asks each member for `/v2/status`, and prints a `report`.

mod answer;
mod lost_leader;
mod problem;
mod report;
mod text;

use super::connection::ConnectionArgs;
use super::remote::{Remote, Unserved};
use super::tool::{Failure, Tool, print};
use crate::net::bootstrap;
use answer::{Answer, Listed, Silence};
use bytes::Bytes;
use futures_util::future::{Either, join_all, select, select_ok};
use report::Report;
use reqwest::{Method, StatusCode};
use std::pin::pin;
use std::time::{Duration, Instant};

/// If a silent member has kept the command waiting for this long, the answers of the others are too old.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(1);

/// Show the members of a cluster, and each problem with its remedy
#[derive(clap::Parser)]
#[command(
    name = "quorate status",
    after_help = "Exit status: 0 the cluster is healthy, 1 there is a problem, 2 wrong arguments."
)]
pub(super) struct Args {
    /// Print one JSON document
    #[arg(long)]
    json: bool,
    /// How long a member may take to answer
    #[arg(long, alias = "command-timeout", value_name = "TIME", default_value = "5s", value_parser = crate::text::user_input::duration)]
    timeout: Duration,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Tool for Args {
    async fn execute(self) -> Result<(), Failure> {
        let remote = Remote::new(&self.connection, "/v2/status", "a user")?;
        let asker = Asker { remote, timeout: self.timeout };
        let began = Instant::now();
        let mut round = asker.ask_all(asker.remote.endpoints(), &[]).await;
        if let Some(refusal) = round.silences.iter().find(|it| it.needs_login && round.answers.is_empty()) {
            return Err(format!("log in with --user NAME and the right password: {}", refusal.reason).into());
        }

        // The others may have noticed a failure meanwhile, and may have elected another leader.
        if !round.silences.is_empty() && began.elapsed() > ANSWER_AGE_MAX {
            let mut second = asker.ask_all(round.reached, &round.silences).await;
            second.silences.append(&mut round.silences);
            round = second;
        }

        let report = Report::new(&round.listed, &round.answers, &round.silences);
        print(&if self.json { serde_json::to_string_pretty(&report)? + "\n" } else { report.text() })?;
        if report.healthy { Ok(()) } else { Err("the cluster has a problem".into()) }
    }
}

/// `None` if there was nobody to ask.
type Found = Option<Result<Answer, Silence>>;

struct Asker {
    remote: Remote,
    timeout: Duration,
}

/// The result of asking each member once.
#[derive(Default)]
struct Round {
    /// The members in the newest list.
    listed: Vec<Listed>,
    answers: Vec<Answer>,
    silences: Vec<Silence>,
    /// The endpoints that have answered.
    reached: Vec<String>,
}

impl Asker {
    /// Asks these endpoints, and then the other members that they list, except for the `silent` ones.
    async fn ask_all(&self, endpoints: Vec<String>, silent: &[Silence]) -> Round {
        let mut round = Round::default();
        let answers = join_all(endpoints.iter().map(|url| self.ask(url, None))).await;
        for (url, answer) in endpoints.into_iter().zip(answers) {
            match answer {
                Ok(answer) => {
                    round.answers.push(answer);
                    round.reached.push(url);
                }
                Err(silence) => round.silences.push(silence),
            }
        }

        let newest = round.answers.iter().max_by_key(|answer| (answer.term, answer.applied));
        round.listed = newest.map_or_default(|answer| answer.members.clone());
        let is_open = |member: &&Listed| {
            round.answers.iter().all(|answer| answer.id != member.id)
                && silent.iter().all(|silence| silence.member != member.id)
        };
        let asking: Vec<_> =
            round.listed.iter().filter(is_open).map(|it| self.find(it, &round.reached)).collect();
        for answer in join_all(asking).await.into_iter().flatten() {
            match answer {
                Ok(answer) => round.answers.push(answer),
                Err(silence) => round.silences.push(silence),
            }
        }
        round
    }

    /// Asks a member at its client URLs, and through the `reached` endpoints in case these do not lead to it.
    /// Returns `None` if there is no way to it.
    async fn find(&self, member: &Listed, reached: &[String]) -> Found {
        // A password must not leave TLS.
        let needs_tls = self.remote.endpoints().iter().all(|url| url.starts_with("https://"));
        let own = member.client_urls.iter().filter(|url| url.starts_with("https://") || !needs_tls);
        let direct = self.ask_any(own.filter(|_| !member.is_private()).map(String::as_str), None);
        let passed = self.ask_any(reached.iter().map(String::as_str), Some(&member.id));
        let is_enough = |direct: &Found| matches!(direct, Some(Ok(answer)) if answer.id == member.id || !member.has_only_local_urls());

        // Both run at once, so that a silent member takes the timeout only once.
        let (direct, passed) = match select(pin!(direct), pin!(passed)).await {
            Either::Left((direct, _)) if is_enough(&direct) => return direct,
            Either::Left((direct, passed)) => (direct, passed.await),
            Either::Right((passed, direct)) => (direct.await, passed),
        };
        let found = match (direct, passed) {
            (direct, _) if is_enough(&direct) => direct,
            (Some(Err(failure)), Some(Ok(mut answer))) => {
                answer.detour = Some(failure.reason);
                Some(Ok(answer))
            }
            (failure @ Some(Err(_)), _) => failure,
            (_, passed) => passed,
        };
        Some(found?.map_err(|silence| Silence { member: member.id.clone(), ..silence }))
    }

    /// Returns the first answer from these URLs, or `None` if there are no URLs.
    async fn ask_any(&self, urls: impl Iterator<Item = &str>, other: Option<&str>) -> Found {
        let attempts: Vec<_> = urls.map(|url| Box::pin(self.ask(url, other))).collect();
        if attempts.is_empty() {
            return None;
        }
        Some(select_ok(attempts).await.map(|(answer, _)| answer))
    }

    /// Asks the member at `url` for its own status, or for that of the member with the ID `other`.
    async fn ask(&self, url: &str, other: Option<&str>) -> Result<Answer, Silence> {
        let (member, query) = (self.remote.only(url), other.map_or_default(|id| format!("member={id}")));
        let asked = async {
            let response = member.send(Method::GET, &query, Bytes::new(), self.timeout).await?;
            Ok((bootstrap::shown_in(response.headers()), member.body(response).await?))
        };
        let (history_id, body) = asked.await.map_err(|error: Unserved| Silence {
            needs_login: error.status == Some(StatusCode::UNAUTHORIZED),
            ..Silence::new(error.to_string())
        })?;
        let status =
            serde_json::from_slice(&body).map_err(|error| Silence::new(format!("{url}: {error}")))?;
        Ok(Answer { status, history_id, detour: None })
    }
}
