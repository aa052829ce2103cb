// Reads the status of every member, several times per second while something is wrong.
//
// A member that stops is noticed after at most INTERVAL + PATIENCE, which is less than two seconds.

import { Store } from "../lib/ui.js";
import { isPrivate, leaderOf, linksTo } from "./state.js";
import { Rates } from "./rates.js";

/** Time between two requests to a member, in milliseconds. */
const INTERVAL = 700;
/** The same while the cluster has no leader, or shortly after a member has stopped responding. */
const INTERVAL_IN_TROUBLE = 250;
const TROUBLE = 10_000;
/** The same while nobody looks at the page. */
const INTERVAL_HIDDEN = 10_000;
/** How long a member may take until the page says that it does not respond, in milliseconds. */
const PATIENCE = 1000;
/** When a request ends. Ending it earlier would also end slow attempts to connect. */
const TIMEOUT = 4000;

/** Time that a member has to apply an entry before it counts as behind, in milliseconds. */
const GRACE = 500;

/** A member that fails only these health checks is up to date. */
const HARMLESS = ["probation", "writes"];

/** A member of the cluster, as far as this page knows it. */
class Member {
  constructor(id, url) {
    this.id = id;
    /** `undefined` if the member has announced no address for other machines. */
    this.url = url;
    /** The URL at which this browser has reached it. */
    this.reachedAt = url;
    /** The entry in the list of members. */
    this.listed = {};
    /** The last response to `/v2/status`, and when it arrived. */
    this.status = null;
    this.respondedAt = 0;
    /** Since when requests fail; `null` if the last one succeeded. */
    this.failingSince = null;
    /** Number of log entries that it has not applied, although they were committed a while ago. */
    this.lag = 0;
  }

  get name() {
    return this.listed.name || this.status?.name || this.listed.peerURLs?.[0] || this.id;
  }

  get isDirect() {
    return this.url !== undefined && this.url === this.reachedAt;
  }

  get responds() {
    return this.status !== null && this.failingSince === null;
  }
}

export class Monitor extends Store {
  constructor(client, origin) {
    super();
    this.client = client;
    this.origin = origin;
    /** All members, sorted by name. Empty until the first response. */
    this.members = [];
    this.rates = new Rates();
    /** The committed index of the cluster over the last seconds, as `{time, committed}`. */
    this.commits = [];
    /** Why there was no response yet. */
    this.error = null;
  }

  get leader() {
    return leaderOf(this.members);
  }

  /** The newest `X-Etcd-Index` that a member has reported. */
  get index() {
    return Math.max(0, ...this.members.filter((member) => member.responds).map((member) => member.status.index));
  }

  /** The member that has served the page. */
  get own() {
    return this.members.find((member) => member.url === this.origin);
  }

  /** The member from which the views read. */
  get serving() {
    return this.members.find((member) => member.url === this.client.urls[0] && member.status) ?? this.own;
  }

  /** Whether that member may lack changes that the cluster has made. */
  get isBehind() {
    const { responds, status } = this.serving;
    return !responds || Object.keys(status.problems ?? {}).some((check) => !HARMLESS.includes(check));
  }

  /** Whether the own member serves the keys through v2. */
  get hasV2() {
    return this.own?.status.v2Enabled !== false;
  }

  /** Whether changing keys is allowed on the page. */
  get isEditable() {
    return this.members.some((member) => member.url === this.origin && member.status?.webEditing);
  }

  member(id) {
    return this.members.find((member) => member.id === id);
  }

  async start() {
    while (this.members.length === 0) {
      try {
        const status = await this.client.readStatus(this.origin, TIMEOUT);
        const own = new Member(status.id, this.origin);
        this.#add(own);
        this.#onResponse(own, status);
      } catch (error) {
        this.error = error.isRefusal ? null : error;
        this.changed();
        await pause(error.isRefusal ? INTERVAL : INTERVAL_IN_TROUBLE);
      }
    }
    setInterval(() => this.#sample(), 1000);
  }

  /**
   * The own member asks those that this browser cannot reach: they serve only their own machine, the page
   * has come through a tunnel, or they are newer than the page's Content-Security-Policy.
   */
  #readMember(member, isLinked) {
    if (member.isDirect || !isLinked) return this.#readDirectly(member);
    if (member.responds || !member.url) return this.#readThroughOwn(member);
    return Promise.any([this.#readDirectly(member), this.#readThroughOwn(member)]).catch(({ errors }) => Promise.reject(errors[1]));
  }

  async #readDirectly(member) {
    const { id, url } = member;
    const status = await this.client.readStatus(url, TIMEOUT);
    // A URL may lead to another machine. A member that still starts lists nobody.
    if (url !== this.origin && status.id !== id && status.members.length > 0) throw new Error("another member has answered");
    member.reachedAt = url;
    return status;
  }

  async #readThroughOwn({ id }) {
    return (await this.client.send(this.origin, `/v2/status?member=${id}`, { timeout: TIMEOUT })).json();
  }

  #add(member) {
    this.members.push(member);
    this.#follow(member);
  }

  /** Reads the status of a member until it is removed from the list. */
  async #follow(member) {
    while (this.members.includes(member)) {
      await pause(this.#interval());
      if (!member.url && !isPrivate(member.listed)) continue;
      // A browser opens only six connections to the own member, and each question to a dead machine would occupy one.
      const links = linksTo(member, this.members);
      if (!member.url && !links.includes(true)) {
        if (member.status || links.includes(false)) this.#onFailure(member);
        continue;
      }
      const late = setTimeout(() => this.#onFailure(member), PATIENCE);
      try {
        this.#onResponse(member, await this.#readMember(member, links.includes(true)));
        this.#sortUrls();
        this.changed();
      } catch (error) {
        if (!(error.isRefusal && this.client.needsLogin)) this.#onFailure(member);
      }
      clearTimeout(late);
    }
  }

  #onFailure(member) {
    member.failingSince ??= Date.now();
    this.#sortUrls();
    this.changed();
  }

  #interval() {
    if (document.hidden) return INTERVAL_HIDDEN;
    const isNew = ({ failingSince }) => failingSince !== null && Date.now() - failingSince < TROUBLE;
    return !this.leader || this.members.some(isNew) ? INTERVAL_IN_TROUBLE : INTERVAL;
  }

  #onResponse(member, status) {
    // A member that still starts does not know its ID, and a machine that forwards may choose another member.
    if (member.url === this.origin) this.members = this.members.filter((other) => other === member || other.id !== status.id);
    member.id = status.id;
    member.status = status;
    member.respondedAt = Date.now();
    member.failingSince = null;
    // After a split brain, higher indexes may belong to the side that was given up.
    if (status.healthy && status.leader === status.id) this.commits = this.commits.filter(({ committed }) => committed <= status.committed);
    member.lag = Math.max(0, this.#committedBefore(member.respondedAt - GRACE) - status.applied);
    this.commits.push({ time: member.respondedAt, committed: status.committed });
    this.#updateList();
  }

  /** The highest index that a member had committed before this time; 0 if none is known. */
  #committedBefore(time) {
    const newer = this.commits.findIndex((commit) => commit.time > time);
    const older = this.commits.splice(0, newer < 0 ? this.commits.length : newer);
    const committed = Math.max(0, ...older.map((commit) => commit.committed));
    if (committed > 0) this.commits.unshift({ time: older[0].time, committed });
    return committed;
  }

  /** Takes the list of members from the one that knows the newest state. */
  #updateList() {
    let statuses = this.members.filter((member) => member.responds).map((member) => member.status);
    // While the own member is healthy, a list without it may belong to a second cluster.
    const own = this.members.find((member) => member.url === this.origin && member.responds)?.status;
    if (own?.healthy) statuses = statuses.filter((status) => status === own || status.members.some(({ id }) => id === own.id));
    const newest = statuses.reduce((best, status) => (status.applied > best.applied ? status : best));
    for (const listed of newest.members) {
      let member = this.member(listed.id);
      if (!member) this.#add((member = new Member(listed.id)));
      member.listed = listed;
      if (member.url !== this.origin) member.url = isPrivate(listed) ? undefined : bestUrl(listed.clientURLs);
    }
    const isListed = (member) => newest.members.some((listed) => listed.id === member.id);
    // The own member stays, even if it was removed from the cluster: its status says so.
    this.members = this.members.filter((member) => isListed(member) || member.url === this.origin);
    this.members.sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
  }

  /** Lets the client ask the members first that respond and know a leader. */
  #sortUrls() {
    const order = (member) => {
      if (!member.responds) return 4;
      if (!member.status.healthy) return member.status.leader ? 2 : 3;
      return member.url === this.origin ? 0 : 1;
    };
    const members = this.members.filter((member) => member.isDirect).sort((a, b) => order(a) - order(b));
    this.client.urls = members.map((member) => member.url);
  }

  #sample() {
    if (document.hidden) return;
    this.rates.add(this.members);
    this.changed();
  }
}

/** A page that was loaded with TLS must not send requests without it. */
function bestUrl(urls) {
  return urls.find((url) => url.startsWith(location.protocol)) ?? urls[0];
}

/** Waits. Ends early when the user returns to the page. */
function pause(milliseconds) {
  return new Promise((resolve) => {
    const end = () => {
      clearTimeout(timer);
      document.removeEventListener("visibilitychange", end);
      resolve();
    };
    const timer = setTimeout(end, milliseconds);
    document.addEventListener("visibilitychange", end);
  });
}
