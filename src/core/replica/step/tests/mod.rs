//! Tests of the core with several members, or with hand-written messages of peers.

mod accidents;
mod auth;
mod awaited_machines;
mod bootstrap;
mod capacity;
mod hostile;
mod invalid;
mod membership;
mod memory;
mod messages;
mod migration;
mod net;
mod places;
mod recovery;
mod renewal_model;
mod renewals;
mod replay;
mod safety;
mod sickness;
mod survivors;
mod token_model;
mod upgrades;

use crate::proto::command::request::Body;
use crate::replica::state::codec;
use crate::replica::state::conf_change::changes_members;
use crate::replica::*;
use crate::store::ClusterTime;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
