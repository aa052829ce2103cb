//! A model of the starts of several machines with one token. It calls the production [`step`]; see README.md.

use crate::product::start::{
    Action, Answers, Content, Entry, Facts, FirstKey, Found, Identity, Origin, Others, Past, Record,
    Settings, step,
};
use crate::product::{KeyOwner, Token, TokenOwner, key_url, urls_of_original};
use stateright::{Model, Property};

/// The hashes of the settings.
const WITHOUT_TOKEN: u64 = 0;
const WITH_TOKEN: u64 = 1;

/// The cluster ID of each member that has begun alone or was restored. Only their keys tell them apart.
const SAME_ID: u64 = 100;

/// A machine that can start on its own finishes within this many actions.
const ACTIONS_MAX: usize = 20;

/// How a machine begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Beginning {
    Empty,
    /// It restores a backup with the token.
    Restores,
    /// It restores a backup without the token, and gets that afterwards.
    RestoresFirst,
    /// The same with 0.10.0, which records no settings.
    RestoredEarlier,
    /// It has run alone, and has stored keys.
    Used,
    Unused,
}

/// One search.
#[derive(Clone, Copy, Debug)]
pub struct Starts {
    pub name: &'static str,
    /// The choices for each machine.
    pub beginnings: &'static [Beginning],
    pub machines: u8,
    /// How often a machine can change its address.
    pub moves: u8,
    /// The directory of the first machine can be copied to a further one. Whether that one is then recovered.
    pub copy: Option<bool>,
}

use Beginning::{Empty, RestoredEarlier, Restores, RestoresFirst, Unused, Used};

const fn three(name: &'static str, beginnings: &'static [Beginning]) -> Starts {
    Starts { name, beginnings, machines: 3, moves: 0, copy: None }
}

pub const SEARCHES: [Starts; 7] = [
    three("late-token", &[RestoresFirst, RestoredEarlier]),
    three("restores", &[Restores]),
    three("twins", &[Used, Unused]),
    Starts { name: "moves", beginnings: &[Empty, Restores, Used], machines: 1, moves: 3, copy: None },
    Starts { name: "copy", beginnings: &[Empty, Restores, Used], machines: 1, moves: 0, copy: Some(false) },
    Starts {
        name: "recovery",
        beginnings: &[Empty, Restores, Used],
        machines: 1,
        moves: 0,
        copy: Some(true),
    },
    three("all", &[Empty, Restores, RestoresFirst, RestoredEarlier, Used, Unused]),
];

/// The files of a member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Data {
    cluster: u64,
    key: u64,
    /// The key of the directory that has created the cluster. Two histories never merge.
    history: u64,
    content: Content,
    first_address: u8,
    /// The address in its entry of the cluster.
    listed: u8,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Process {
    answers: Answers,
    /// The cluster and the history of the place that it has found.
    place: Option<(u64, u64)>,
    is_serving: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Machine {
    address: u8,
    has_token: bool,
    restores: bool,
    /// The key that it creates next.
    spare_key: u64,
    record: Record,
    data: Option<Data>,
    process: Option<Process>,
    /// It starts with `-force-new-cluster` until it has served.
    is_recovering: bool,
    is_recovered: bool,
    /// A claim that has not reached the service yet.
    late_claim: Option<Registration>,
}

/// The deciding registration of a token of size 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Registration {
    cluster: u64,
    key: u64,
    address: u8,
    is_founder: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct World {
    machines: Vec<Machine>,
    token: Option<Registration>,
    moves: u8,
    /// The first history that has served with the token.
    history: Option<u64>,
    broken: Option<Rule>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Rule {
    OneCluster,
    KeysStay,
    KeyIsStored,
    CopyStops,
    RecoveredRuns,
    AddressIsListed,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// The machine carries out its next action, and starts for that if it is down.
    Act(usize, Box<Action>),
    /// The action has its effect, but the process ends before it learns that.
    LoseAnswer(usize),
    /// The process ends, and its claim arrives later.
    DelayClaim(usize),
    DeliverClaim(usize),
    Crash(usize),
    /// The machine stops, and gets the other address.
    Move(usize),
    /// The only voter writes its address to the token.
    Register(usize),
    /// The first machine is off, and its directory is copied to a machine at the other address.
    Copy,
}

fn urls(address: u8) -> Vec<String> {
    vec![address.to_string()]
}

impl Data {
    fn new(cluster: u64, key: u64, address: u8, has_data: bool) -> Self {
        let content = Content {
            has_others: false,
            has_data,
            has_healing: false,
            has_run: false,
            has_id_of_token: false,
        };
        Self { cluster, key, history: key, content, first_address: address, listed: address }
    }

    /// The backup is that of a cluster which heals itself.
    fn restored(key: u64, address: u8) -> Self {
        let data = Self::new(SAME_ID, key, address, true);
        Self { content: Content { has_healing: true, ..data.content }, ..data }
    }
}

impl Machine {
    fn new(number: u8, beginning: Beginning) -> Self {
        // The first two machines have the same address, as with default or pasted settings.
        let (address, key) = (number / 2, 10 * u64::from(number) + 1);
        let alone = Past { settings: Some(WITHOUT_TOKEN), ..Past::default() };
        let (record, data) = match beginning {
            Empty | Restores | RestoresFirst => (Record::New, None),
            RestoredEarlier => (
                Record::Member(Past { origin: Origin::Backup, ..Past::default() }),
                Some(Data::restored(key, address)),
            ),
            Used | Unused => {
                (Record::Member(alone), Some(Data::new(SAME_ID, key, address, beginning == Used)))
            }
        };
        Self {
            address,
            has_token: beginning != RestoresFirst,
            restores: matches!(beginning, Restores | RestoresFirst),
            spare_key: key + 1,
            record,
            data,
            process: None,
            is_recovering: false,
            is_recovered: false,
            late_claim: None,
        }
    }

    fn action(&self) -> Action {
        let settings = Settings {
            hash: if self.has_token { WITH_TOKEN } else { WITHOUT_TOKEN },
            others: if self.has_token { Others::AtToken } else { Others::Nowhere },
            joins_by_itself: self.has_token,
            machine: KeyOwner { peer_urls: urls(self.address), ..KeyOwner::default() },
            has_automatic_address: false,
            restores: self.restores,
            is_forced: self.is_recovering,
            is_recovery: self.is_recovering,
        };
        let identity = self.data.as_ref().map(|data| Identity {
            has_begun_alone: data.history == data.key,
            peer_urls: urls(data.first_address),
        });
        let spare_key = FirstKey { secret: [0; 32], fingerprint: self.spare_key, owner: None };
        let answers = self.process.as_ref().map_or_default(|process| process.answers.clone());
        step(&self.record, &Facts { settings, identity, spare_key, answers })
    }

    fn is_serving(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.is_serving)
    }

    /// `None` if the directory has no key on its disk.
    fn claim(&self) -> Option<Registration> {
        let (cluster, key) = match &self.data {
            Some(data) => (data.cluster, data.key),
            None => (SAME_ID, self.record.key()?.fingerprint),
        };
        Some(Registration { cluster, key, address: self.address, is_founder: false })
    }
}

impl World {
    fn token(&self) -> Token {
        let Some(Registration { cluster, key, address, is_founder }) = self.token else { return Token::Open };
        let founders = is_founder.then(|| (key, (String::new(), urls(address)))).into_iter().collect();
        let present_urls = Some([urls(address), vec![key_url(key)]].concat());
        Token::Owned(TokenOwner { id: cluster, founders, present_urls })
    }

    fn fail(&mut self, rule: Rule) {
        self.broken.get_or_insert(rule);
    }

    /// Carries out the next action of a machine. Returns `false` if it has to wait.
    fn act(&mut self, at: usize) -> bool {
        let mut machine = self.machines[at].clone();
        let action = machine.action();
        let mut process = machine.process.take().unwrap_or_default();
        let (answers, mut ends) = (&mut process.answers, false);
        match action {
            Action::Save(record) => {
                machine.spare_key +=
                    u64::from(record.key().is_some_and(|key| key.fingerprint == machine.spare_key));
                machine.record = record;
            }
            Action::Inspect => answers.content = machine.data.as_ref().map(|data| data.content),
            Action::ReadToken | Action::Claim | Action::Seek | Action::Join if machine.has_token => {
                let Some(claim) = machine.claim() else {
                    self.fail(Rule::KeyIsStored);
                    return true;
                };
                if action == Action::Claim {
                    self.token.get_or_insert(claim);
                }
                if matches!(action, Action::Seek | Action::Join) {
                    let Some((found, place)) = self.seek(claim, machine.restores) else { return false };
                    (answers.found, process.place) = (Some(found), place);
                } else {
                    answers.holder = Some(self.token().holder(1, claim.cluster, claim.key));
                }
            }
            Action::Seek => answers.found = Some(Found::NoCluster),
            Action::Create => {
                let key = machine.record.key().map_or(machine.spare_key, |key| key.fingerprint);
                machine.data = Some(match process.place.take() {
                    Some((cluster, history)) => {
                        Data { history, ..Data::new(cluster, key, machine.address, false) }
                    }
                    None => Data::restored(key, machine.address),
                });
                // `quorate restore` ends here.
                (answers.is_open, ends) = (true, !std::mem::replace(&mut machine.has_token, true));
            }
            Action::Open => answers.is_open = true,
            Action::Discard => {
                if machine.data.take().is_some_and(|data| data.content.has_data) {
                    self.fail(Rule::KeysStay);
                }
                (machine.record, ends) = (Record::New, true);
            }
            Action::AskOriginal { earlier, at_token } => {
                answers.has_original = Some(self.ask_original(at, earlier, at_token));
            }
            Action::Serve => {
                let data = machine.data.as_mut().expect("the data is open");
                (data.content.has_run, data.content.has_healing, process.is_serving) = (true, true, true);
                answers.entry =
                    Some(Entry { peer_urls: urls(data.listed), has_one_voter: data.history == data.key });
                if *self.history.get_or_insert(data.history) != data.history {
                    self.fail(Rule::OneCluster);
                }
                machine.is_recovered |= std::mem::take(&mut machine.is_recovering);
            }
            Action::Move => {
                machine.data.as_mut().expect("the member runs").listed = machine.address;
                answers.entry = Some(Entry { peer_urls: urls(machine.address), has_one_voter: true });
                answers.has_proposed_move = true;
            }
            Action::Resize(_) => answers.has_size = true,
            Action::Refuse(_) => {
                if machine.is_recovered {
                    self.fail(Rule::RecoveredRuns);
                }
                ends = true;
            }
            Action::Done => {
                if machine.data.as_ref().is_some_and(|data| data.listed != machine.address) {
                    self.fail(Rule::AddressIsListed);
                }
                return false;
            }
            action => unreachable!("{action:?} needs other settings"),
        }
        machine.process = (!ends).then_some(process);
        self.machines[at] = machine;
        true
    }

    /// Stands for `fleet::Machine` and the waiting room, which have a simulation of their own.
    fn seek(&mut self, claim: Registration, restores: bool) -> Option<(Found, Option<(u64, u64)>)> {
        if restores && self.token.is_none() {
            return Some((Found::NoCluster, None));
        }
        let founder = Registration { cluster: claim.key, is_founder: true, ..claim };
        let owner = *self.token.get_or_insert(founder);
        if owner.is_founder && owner.key == claim.key {
            return Some((Found::Place(Origin::Fleet), Some((owner.cluster, owner.key))));
        }
        let members = self.machines.iter().filter(|it| it.is_serving() && it.address == owner.address);
        let data = members.filter_map(|it| it.data.as_ref()).find(|data| data.cluster == owner.cluster)?;
        Some((Found::Place(Origin::Other), Some((data.cluster, data.history))))
    }

    fn ask_original(&mut self, at: usize, mut known: Vec<String>, at_token: bool) -> bool {
        let (own, data) = (&self.machines[at], self.machines[at].data.as_ref().expect("the data is open"));
        if at_token {
            known.extend(self.token().urls_of(data.cluster));
        }
        let asked = urls_of_original(data.key, &[data.history], &urls(own.address), &known, |_| false);

        let is_copy =
            |it: &&Machine| it.is_serving() && it.data.as_ref().is_some_and(|it| it.key == data.key);
        let Some(copy) = self.machines.iter().find(is_copy) else { return false };
        let is_found = asked.contains(&urls(copy.address)[0]);
        let is_registered = self.token.is_some_and(|token| token.address == copy.address);
        if !is_found && is_registered && own.has_token {
            self.fail(Rule::CopyStops);
        }
        is_found
    }

    /// Whether some machine serves if all start in turn, and nothing fails any more.
    fn can_form(&self) -> bool {
        let mut calm = self.clone();
        (0..2 * calm.machines.len()).map(|turn| turn % self.machines.len()).any(|at| {
            (0..ACTIONS_MAX).any(|_| calm.history.is_some() || !calm.act(at));
            calm.history.is_some()
        })
    }
}

impl Model for Starts {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        let mut lists: Vec<Vec<usize>> = vec![Vec::new()];
        for _ in 0..self.machines {
            let longer = |list: &Vec<usize>| {
                (0..self.beginnings.len()).map(|next| [&list[..], &[next]].concat()).collect::<Vec<_>>()
            };
            lists = lists.iter().flat_map(longer).collect();
        }
        // The first two machines are interchangeable.
        lists.retain(|list| list.len() < 2 || list[0] <= list[1]);
        let world = |list: Vec<usize>| World {
            machines: (0..)
                .zip(list)
                .map(|(number, choice)| Machine::new(number, self.beginnings[choice]))
                .collect(),
            token: None,
            moves: self.moves,
            history: None,
            broken: None,
        };
        lists.into_iter().map(world).collect()
    }

    fn actions(&self, world: &World, steps: &mut Vec<Step>) {
        for (at, machine) in world.machines.iter().enumerate() {
            let action = machine.action();
            if matches!(action, Action::Seek | Action::Claim | Action::Move) {
                steps.push(Step::LoseAnswer(at));
            }
            if action == Action::Claim && world.token.is_none() {
                steps.push(Step::DelayClaim(at));
            }
            let is_only_voter = machine.data.as_ref().is_some_and(|data| data.history == data.key);
            if action == Action::Done && is_only_voter && machine.has_token {
                steps.push(Step::Register(at));
            }
            steps.extend([Step::Act(at, Box::new(action)), Step::DeliverClaim(at), Step::Crash(at)]);
            if world.moves > 0 {
                steps.push(Step::Move(at));
            }
        }
        if self.copy.is_some() && world.machines.len() == 1 && world.history.is_some() {
            steps.push(Step::Copy);
        }
    }

    fn next_state(&self, world: &World, step: Step) -> Option<World> {
        let mut next = world.clone();
        match step {
            Step::Act(at, _) => _ = next.act(at),
            Step::LoseAnswer(at) => {
                next.act(at);
                next.machines[at].process = None;
            }
            Step::DelayClaim(at) => {
                let machine = &mut next.machines[at];
                (machine.late_claim, machine.process) = (machine.claim(), None);
            }
            Step::DeliverClaim(at) => _ = next.token.get_or_insert(next.machines[at].late_claim.take()?),
            Step::Crash(at) => next.machines[at].process = None,
            Step::Move(at) => {
                let machine = &mut next.machines[at];
                (machine.address, machine.process) = (1 - machine.address, None);
                next.moves -= 1;
            }
            Step::Register(at) => next.token.as_mut()?.address = next.machines[at].address,
            Step::Copy => {
                next.machines[0].process = None;
                let is_recovering = self.copy == Some(true);
                // A recovered copy beside its original is a second cluster, so it must do without the token.
                let has_token = !is_recovering;
                next.machines.push(Machine {
                    address: 1,
                    is_recovering,
                    has_token,
                    ..next.machines[0].clone()
                });
            }
        }
        if next.token.is_some() {
            next.machines.iter_mut().for_each(|machine| machine.late_claim = None);
        }
        (next != *world).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("one token has one cluster", |_, it: &World| {
                it.broken != Some(Rule::OneCluster)
            }),
            Property::always("no start deletes keys", |_, it: &World| it.broken != Some(Rule::KeysStay)),
            Property::always("a key is stored before it is shown", |_, it: &World| {
                it.broken != Some(Rule::KeyIsStored)
            }),
            Property::always("a start finds the copy to which its token leads", |_, it: &World| {
                it.broken != Some(Rule::CopyStops)
            }),
            Property::always("a recovered copy keeps running", |_, it: &World| {
                it.broken != Some(Rule::RecoveredRuns)
            }),
            Property::always("the only voter ends at its listed address", |_, it: &World| {
                it.broken != Some(Rule::AddressIsListed)
            }),
            Property::always("a cluster can still form", |_, it: &World| {
                it.history.is_some() || it.can_form()
            }),
            Property::sometimes("a start is complete", |_, it: &World| {
                it.machines.iter().any(|machine| machine.action() == Action::Done)
            }),
        ]
    }
}
