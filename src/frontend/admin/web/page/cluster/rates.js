// Requests per second and latencies, from the counters of the members.

/** Number of seconds that the charts show. */
export const SECONDS = 120;

/** Upper bound of the first bucket of durations, in seconds. Each bucket is twice as long. */
const FIRST_BOUND = 0.0005;

/** One sample per second of the whole cluster. */
export class Rates {
  /** `{reads, writes, watchers, readLatency, writeLatency}`; latencies are `null` without requests. */
  samples = [];
  /** The status of each member at the last sample. */
  #last = new Map();
  /** Requests per second of each member. */
  byMember = new Map();

  add(members) {
    const sample = { reads: 0, writes: 0, watchers: 0 };
    const durations = { reads: [], writes: [] };
    const present = new Map();
    for (const member of members.filter((member) => member.responds)) {
      const now = { time: member.respondedAt, status: member.status };
      const last = this.#last.get(member.id);
      present.set(member.id, now);
      sample.watchers += now.status.watchers;
      // After a restart, the member counts from zero again.
      if (!last || now.status.uptime < last.status.uptime) continue;
      const seconds = (now.time - last.time) / 1000;
      const own = { reads: 0, writes: 0 };
      for (const kind of ["reads", "writes"]) {
        const added = difference(last.status[kind].durations, now.status[kind].durations);
        durations[kind].push(added);
        own[kind] = seconds > 0 ? sum(added) / seconds : 0;
        sample[kind] += own[kind];
      }
      this.byMember.set(member.id, own);
    }
    this.#last = present;
    sample.readLatency = quantile(durations.reads, 0.99);
    sample.writeLatency = quantile(durations.writes, 0.99);
    this.samples = [...this.samples.slice(1 - SECONDS), sample];
  }
}

/**
 * The time within which this share of requests was served, in seconds. `histograms` contains one
 * list of buckets per member. Returns `null` if there were no requests.
 */
export function quantile(histograms, share) {
  const buckets = histograms.reduce((all, histogram) => histogram.map((n, at) => n + (all[at] ?? 0)), []);
  const total = sum(buckets);
  if (total === 0) return null;
  let seen = 0;
  const at = buckets.findIndex((n) => (seen += n) >= total * share);
  return FIRST_BOUND * 2 ** at;
}

function difference(before, after) {
  return after.map((n, at) => n - before[at]);
}

function sum(numbers) {
  return numbers.reduce((total, n) => total + n, 0);
}
