// What the statuses of the members mean: who leads, how each member is, and what is wrong.

import { bytes, count, duration, list, plural } from "../lib/format.js";

/** A member is behind if it lacks more log entries than this. */
const LAG_MAX = 1000;

/** Members may disagree about the leader for this many seconds after an election. */
const ELECTION = 3;

const RECOVERY = "If a majority is lost for good, run “quorate recover” on the machine that “quorate status” names. " +
  "See “Recover after a lost quorum” in deploy/repair.md.";

const COMPARE_SECRETS = "Compare the column SECRET of “quorate status” on both machines. Correct the file, and restart its daemon (tls.md).";

function statusesOf(members) {
  return members.filter((member) => member.responds).map((member) => member.status);
}

/** Whether a listed member serves only its own machine or program. Its URL would lead this browser to another one. */
export function isPrivate({ name, clientURLs = [], peerURLs = [] }) {
  const isLoopback = (url) => /^unix|^https?:\/\/(localhost:|127\.[\d.]+:|\[::1\])/.test(url);
  // A member that has never run has no name.
  return clientURLs.length === 0 ? Boolean(name) : clientURLs.every(isLoopback) && !peerURLs.every(isLoopback);
}

/** For each member that responds, whether it has a connection to this one. It is `null` between two standbys. */
export function linksTo(member, members) {
  return statusesOf(members).map((status) => status.members.find(({ id }) => id === member.id)?.connected);
}

/** Why the members that respond have no connection to this one. */
function connectionErrors(member, members) {
  return statusesOf(members).flatMap((status) => status.members.find(({ id }) => id === member.id)?.connectionError ?? []);
}

/** The error that shows that a member runs, but with another secret or none. */
function secretError(member, members) {
  return connectionErrors(member, members).find((error) => /other side has (another|no) cluster secret/.test(error));
}

/** Whether a member runs. The browser may not reach a member that the others reach. */
function isRunning(member, members) {
  return member.responds || linksTo(member, members).includes(true);
}

/** Whether a member was added to the cluster, but has never run. */
function isAwaited(member) {
  return !member.url && !isPrivate(member.listed);
}

/** Whether only this browser cannot reach the member. */
function isBlocked(member, members) {
  return !member.status && Boolean(member.failingSince) && isRunning(member, members);
}

/** Whether a member is a standby that has died. The cluster drops it by itself, and is healthy without it. */
function isGone(member, members) {
  const isDown = Boolean(member.failingSince || isAwaited(member)) && !isRunning(member, members);
  return Boolean(member.listed.isSpare) && isDown && !secretError(member, members);
}

/** What to do about a dead voter in a cluster that heals itself, in the words of `quorate status`. */
function healingAdvice(members) {
  const healing = statusesOf(members).filter((status) => Number.isInteger(status.readyStandbys));
  if (healing.length === 0) return undefined;
  return healing.some((status) => status.readyStandbys > 0 || status.repairing)
    ? "Wait: unless it returns, a standby gets its vote (healing.md)."
    : "Start it, or start a new machine with the token, which then gets its vote (healing.md).";
}

/** The leader according to the newest term that a member knows; `undefined` if there is none. */
export function leaderOf(members) {
  const statuses = statusesOf(members);
  const term = Math.max(...statuses.map((status) => status.term));
  const id = statuses.find((status) => status.term === term && status.leader)?.leader;
  return members.find((member) => member.id === id && isRunning(member, members));
}

/** Whether healthy members follow different leaders, or one of them has noticed a second cluster. */
export function isSplit(members) {
  const statuses = statusesOf(members);
  const settled = statuses.filter((status) => status.healthy && status.leaderUptime > ELECTION);
  return new Set(settled.map((status) => status.leader)).size > 1 || statuses.some((status) => status.alarms.includes("SPLIT"));
}

/** The condition of a member: its level (`good`, `warning` or `bad`), and a few words. */
export function conditionOf(member, members) {
  if (isGone(member, members)) return { level: "warning", text: "down" };
  if (isAwaited(member)) return { level: "warning", text: "not started yet" };
  if (!member.responds) {
    if (!member.failingSince) return { level: "warning", text: "connecting" };
    return isBlocked(member, members)
      ? { level: "warning", text: "not reachable from here" }
      : { level: "bad", text: "does not respond" };
  }
  const { alarms, healthy, leader } = member.status;
  if (alarms.length > 0) return { level: "bad", text: `alarm ${alarms.join(", ")}` };
  if (!leader) return { level: "bad", text: "no leader" };
  if (member.lag > LAG_MAX) return { level: "warning", text: `${count(member.lag)} entries behind` };
  return healthy ? { level: "good", text: "healthy" } : { level: "warning", text: "not ready" };
}

/** The condition of the whole cluster, and who leads since when. */
export function headline(listed) {
  const members = listed.filter((member) => !isGone(member, listed));
  if (statusesOf(members).length === 0) return { level: "bad", text: "No member responds.", leader: "" };
  if (isSplit(members)) return { level: "bad", text: "There seem to be two clusters.", leader: "" };
  const leader = leaderOf(members);
  if (!leader) return { level: "bad", text: "No leader. The cluster accepts no writes.", leader: "" };
  const healthy = members.filter((member) => conditionOf(member, members).level === "good").length;
  const level = healthy === members.length ? "good" : "warning";
  const who = members.length === 1 ? "The member is" : `All ${members.length} members are`;
  const blocked = members.filter((member) => isBlocked(member, members)).length;
  const rest = blocked > 0 ? `, ${blocked} not reachable from here` : "";
  const text = level === "good" ? `${who} healthy.` : `${healthy} of ${plural(members.length, "member")} healthy${rest}.`;
  const known = statusesOf(members).filter((status) => status.leader === leader.id);
  const seconds = Math.max(...known.map((status) => status.leaderUptime));
  return { level, text, leader: `${leader.name} has been the leader for ${duration(seconds)}.` };
}

/** All problems, the worst first, as `{level, text, remedy}`. */
export function problems(members, now) {
  if (statusesOf(members).length === 0) {
    const remedy = "Check the network of this computer, and whether the servers run.";
    return [{ level: "bad", text: "This browser reaches no member of the cluster.", remedy }];
  }
  const found = [...quorumProblems(members)];
  if (isSplit(members)) {
    found.unshift({
      level: "bad",
      text: "The members do not share one history, so clients may get different keys from them.",
      remedy: "Delete no data directory. Follow “SPLIT” in deploy/repair.md.",
    });
  }
  if (statusesOf(members).some((status) => status.tokenLost)) {
    found.push({
      level: "bad",
      text: "The discovery token belongs to another cluster, which new machines will join.",
      remedy: "Stop that cluster, and give all members a new token (healing.md).",
    });
  }
  const mistakes = new Map(statusesOf(members).flatMap((status) => status.mistakes ?? []).map(({ meaning, remedy }) => [meaning, remedy]));
  for (const [meaning, remedy] of mistakes) found.push({ level: "warning", text: `Check the set-up: ${meaning}.`, remedy });
  // Without a quorum, no remedy for a single missing member would work.
  const needsAdvice = (member) => !isGone(member, members) && (hasQuorum(members) || isRunning(member, members));
  for (const member of members.filter(needsAdvice)) found.push(...memberProblems(member, members, now));
  const versions = [...new Set(statusesOf(members).map((status) => status.version))];
  if (versions.length > 1) {
    found.push({
      level: "warning",
      text: `The members run different versions: ${list(versions.sort())}.`,
      remedy: "Complete the upgrade, one member after the other.",
    });
  }
  return found.sort((a, b) => (a.level === "bad" ? 0 : 1) - (b.level === "bad" ? 0 : 1));
}

function countVoters(members) {
  const voters = members.filter((member) => !member.listed.isLearner);
  const missing = voters.filter((member) => !isRunning(member, members));
  return { voters, missing, running: voters.length - missing.length, quorum: Math.floor(voters.length / 2) + 1 };
}

function hasQuorum(members) {
  const { running, quorum } = countVoters(members);
  return running >= quorum;
}

function* quorumProblems(members) {
  const { voters, missing, running, quorum } = countVoters(members);
  const otherSecret = missing.map((member) => secretError(member, members)).find(Boolean);
  if (running < quorum && otherSecret) {
    // The missing voters may have a leader. A recovery would split the cluster.
    yield { level: "bad", text: `This machine is cut off from the voters: ${otherSecret}.`, remedy: COMPARE_SECRETS };
  } else if (running < quorum) {
    yield {
      level: "bad",
      text: `Only ${running} of ${voters.length} voters run, so the cluster accepts no writes.`,
      remedy: `Start at least ${quorum - running} of these: ${missing.map(({ name }) => name).join(", ")}. ${RECOVERY}`,
    };
  } else if (!leaderOf(members)) {
    yield {
      level: "bad",
      text: "The cluster has no leader, so it accepts no writes.",
      remedy: `An election takes about a second. If it takes longer, check the network between the members. ${RECOVERY}`,
    };
  } else if (running === quorum && running < voters.length) {
    yield {
      level: "warning",
      text: "If one more member stops, the cluster accepts no writes.",
      remedy: healingAdvice(members) ?? "Start the stopped member, or replace it.",
    };
  }
}

function* memberProblems(member, members, now) {
  const { name, status } = member;
  if (isAwaited(member)) {
    yield {
      level: "warning",
      text: `${name} was added to the cluster, but has not started yet.`,
      remedy: "Start it with the flags that “Add a machine” in Help shows.",
    };
  } else if (!member.responds) {
    if (member.failingSince) yield unreachable(member, members, now);
  } else if (status.alarms.length > 0) {
    for (const alarm of status.alarms) {
      const { meaning, remedy } = status.alarmAdvice[alarm];
      const space = alarm === "NOSPACE" ? ` (${bytes(status.freeDiskBytes)} left)` : "";
      yield { level: "bad", text: `${name} has the alarm ${alarm}: ${meaning}${space}.`, remedy };
    }
  } else if (member.lag > LAG_MAX) {
    yield {
      level: "warning",
      text: `${name} lacks ${count(member.lag)} log entries.`,
      remedy: "It catches up by itself. If it does not, check its disk and its network.",
    };
  }
}

function unreachable(member, members, now) {
  const { name, url } = member;
  if (isBlocked(member, members) && !url) {
    const remedy = "Run “quorate status” to see why.";
    return { level: "warning", text: `${name} runs, but the member of this page cannot ask it.`, remedy };
  }
  if (isBlocked(member, members)) {
    const certificate = url.startsWith("https:") ? ", whether it trusts the certificate," : "";
    return {
      level: "warning",
      text: `${name} runs, but this browser cannot reach it.`,
      remedy: `Open ${url} to see why. Check the firewall${certificate} and whether you opened this page at the address of a member.`,
    };
  }
  const otherSecret = secretError(member, members);
  if (otherSecret) return { level: "bad", text: `${name} runs, but is cut off: ${otherSecret}.`, remedy: COMPARE_SECRETS };
  const advice = member.listed.isLearner ? undefined : healingAdvice(members);
  const [error] = connectionErrors(member, members);
  return {
    level: "bad",
    text: `${name} has not responded for ${duration((now - member.failingSince) / 1000)}${error ? `: ${error}` : ""}.`,
    remedy: advice ?? `Check whether its machine and the server run (${url ?? member.listed.peerURLs[0]}). “Replace a machine” in Help shows what to do if it is lost.`,
  };
}
