// A small line chart of the last two minutes.

import { html } from "../lib/ui.js";
import { SECONDS } from "./rates.js";

const HEIGHT = 100;

/**
 * `lines` is a list of `{label, values}`; a value may be `null`. `format` writes a value as text,
 * and `minimum` is the smallest upper end of the scale.
 */
export function Chart({ title, lines, format, minimum }) {
  const values = lines.flatMap((line) => line.values).filter((value) => value !== null);
  const highest = Math.max(0, ...values);
  const top = Math.max(highest, minimum);
  const current = lines.map((line) => ({ label: line.label, value: line.values.at(-1) ?? null }));
  const text = (value) => (value === null ? "–" : format(value));
  const summary = current.map(({ label, value }) => `${label ?? ""} ${text(value)}`.trim()).join(", ");
  return html`<figure class="chart">
    <figcaption>
      <div class="chart-title">${title}</div>
      <div class="chart-now">${current.map(({ label, value }, at) => html`<span>
        ${text(value)}${label && html` <small><i class="swatch line-${at}"></i>${label}</small>`}
      </span>`)}</div>
    </figcaption>
    <div class="plot">
      <svg viewBox="0 0 ${SECONDS - 1} ${HEIGHT}" preserveAspectRatio="none" role="img"
        aria-label="${title}: now ${summary}; at most ${text(highest)} in the last two minutes">
        ${lines.length === 1 && values.length > 0 && html`<path class="area" d=${`${path(lines[0].values, top)}V${HEIGHT}H${SECONDS - lines[0].values.length}Z`} />`}
        ${lines.map((line, at) => html`<path class="line-${at}" d=${path(line.values, top)} />`)}
      </svg>
      <small aria-hidden="true">${format(top)}</small>
    </div>
  </figure>`;
}

/** The newest value is at the right edge. A `null` interrupts the line. */
function path(values, top) {
  const start = SECONDS - values.length;
  let command = "M";
  let result = "";
  for (const [at, value] of values.entries()) {
    if (value === null) {
      command = "M";
      continue;
    }
    const y = HEIGHT - 2 - (value / top) * (HEIGHT - 6);
    // A line of length 0 shows a value without neighbours as a dot.
    result += `${command}${start + at} ${y.toFixed(1)}${command === "M" ? "h0" : ""}`;
    command = "L";
  }
  return result;
}
