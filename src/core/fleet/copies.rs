//! Tells a machine that has moved from a copy of its disk, before either is a member or when it is the only voter.
//!
//! A waiting machine stores the key from which it gets its ID. If an image of its disk is made then, all machines from that
//! image would have one place. So the key is stored with its owner, and any other machine creates a key of its own.

use serde::{Deserialize, Serialize};

/// What a machine knows about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct KeyOwner {
    /// The name of its member.
    pub name: String,
    /// Its peer URLs.
    pub peer_urls: Vec<String>,
    /// `/etc/machine-id`, or empty. The first boot from an image usually creates a new one.
    pub machine_id: String,
}

impl KeyOwner {
    /// Two machines of a cluster cannot share an address. At a new address, the machine must have kept all else.
    #[must_use]
    pub fn is_same_machine(&self, earlier: &Self) -> bool {
        self.peer_urls.iter().any(|url| earlier.peer_urls.contains(url))
            || (self.name == earlier.name && self.machine_id == earlier.machine_id)
    }
}

/// Returns the peer URLs at which the original may answer, if the member `id` is a copy. The member must ask there before it
/// serves. With more `voters` it need not, because they refuse a copy.
///
/// A copy with the settings of its original has the `earlier` URLs, but the machine `lacks` their addresses.
pub fn urls_of_original(
    id: u64,
    voters: &[u64],
    present: &[String],
    earlier: &[String],
    lacks: impl Fn(&str) -> bool,
) -> Vec<String> {
    let may_be_elsewhere = |url: &&String| voters == [id] && (!present.contains(url) || lacks(url));
    earlier.iter().filter(may_be_elsewhere).cloned().collect()
}

#[cfg(test)]
#[test]
fn only_a_single_voter_that_has_left_its_address_asks_there() {
    for (voters, present, lacks, asks) in [
        (&[1][..], "old", false, false),
        (&[1], "new", false, true),
        (&[1], "old", true, true),
        (&[1, 2], "new", true, false),
        (&[2], "new", true, false),
    ] {
        let urls = urls_of_original(1, voters, &[present.to_owned()], &["old".to_owned()], |_| lacks);
        assert_eq!(urls == ["old"], asks, "{voters:?} at {present}");
    }
}

#[cfg(test)]
#[test]
fn a_machine_keeps_its_address_or_all_else() {
    let owner = |[name, url, id]: [&str; 3]| KeyOwner {
        name: name.into(),
        peer_urls: vec![url.into()],
        machine_id: id.into(),
    };
    for (now, is_same) in [
        (["n", "u", "i"], true),
        (["other", "u", "other"], true),
        (["n", "other", "i"], true),
        (["other", "other", "i"], false),
        (["n", "other", "other"], false),
    ] {
        assert_eq!(owner(now).is_same_machine(&owner(["n", "u", "i"])), is_same, "{now:?}");
    }
}
