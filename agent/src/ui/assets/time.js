// What happened, and the way back to any moment of it.
import { exact, hour, make, time } from "./words.js";

const HOUR = 3600e3;
const SPANS = [["1 hour", HOUR], ["1 day", 24 * HOUR], ["1 week", 168 * HOUR], ["all", Infinity]];
const LISTED = 14;
const NEAR = 16; // Marks that are nearer to each other than so many pixels are one.
// Sign, look and lane of each kind of event. One that is not here is a dot among the nodes.
const KINDS = {
  "vips-moved": ["▲", "", "VIPs"], "vips-lost": ["✕", "bad", "VIPs"], "no-quorum": ["!", "bad", "VIPs"],
  "real-server-down": ["✕", "bad", "Servers"], "real-server-up": ["●", "good", "Servers"], drained: ["◐", "odd", "Servers"], undrained: ["●", "good", "Servers"],
  "pool-short": ["!", "odd", "Servers"], "pool-back": ["●", "good", "Servers"], "node-lost": ["✕", "bad", "Nodes"], "node-back": ["●", "good", "Nodes"],
  change: ["■", "", "Changes"], act: ["□", "", "Changes"],
};
const LANES = ["VIPs", "Servers", "Nodes", "Changes"];

const by = (id) => document.getElementById(id);
const slider = by("moment");
let told = [], since = 0, now = 0, span = null, chosen = null, choose = () => {};

export function start(chosenBy) {
  choose = (at) => { chosen = at; draw(); chosenBy(at); };
  by("spans").append(...SPANS.map(([name, length]) => make("button", { type: "button", data: { length }, onclick: () => { span = length; draw(); } }, name)));
  slider.addEventListener("input", () => choose(Number(slider.value) >= Number(slider.max) ? null : Number(slider.value)));
  by("back").addEventListener("click", () => choose(null));
  by("earlier").addEventListener("click", () => step(-1));
  by("later").addEventListener("click", () => step(1));
  addEventListener("keydown", (key) => { if (key.key === "Escape" && chosen !== null) choose(null); });
  new ResizeObserver(draw).observe(by("lanes"));
}

// Each of `news` is [when, kind, text]; `begin` is the earliest moment that can be shown.
export function tell(news, begin) {
  const first = told.length === 0;
  told = [...told, ...news.map(([at, kind, text]) => ({ at, kind, text, fresh: !first }))].sort((a, b) => a.at - b.at);
  since = begin;
  by("time").hidden = told.length === 0;
  draw();
}

export const forget = () => { told = []; };

export function tick(at) {
  const before = now;
  now = at;
  // Marks move slowly.
  if (chosen === null && at - before > 10000) draw();
}

function step(by) {
  const here = chosen ?? now;
  const moments = told.map(({ at }) => at).filter((at) => at >= since);
  const next = by < 0 ? moments.filter((at) => at < here).at(-1) : moments.find((at) => at > here);
  if (next !== undefined) choose(next);
  else if (by > 0) choose(null);
}

function draw() {
  if (!told.length || !now) return;
  // At first all of the last day, or less if there is less.
  span ??= SPANS.find(([, length]) => now - told[0].at < length || length === 24 * HOUR)[1];
  const oldest = Math.max(since, Math.min(told[0].at, now - HOUR));
  const begin = span === Infinity ? oldest : now - span, place = (at) => (at - begin) / (now - begin);
  for (const button of by("spans").children) button.ariaPressed = String(Number(button.dataset.length) === span);
  slider.min = Math.max(begin, since);
  slider.max = now;
  slider.value = chosen ?? now;
  slider.ariaValueText = chosen === null ? "now" : exact(chosen, now);
  const width = by("lanes").clientWidth - 78;
  const inside = told.filter(({ at }) => at >= begin);
  const lanes = LANES.filter((name) => inside.some(({ kind }) => lane(kind) === name));
  const hours = make("div", { id: "hours", class: "soft number" });
  for (const part of width < 500 ? [0, 0.5] : [0, 0.25, 0.5, 0.75]) hours.append(at(make("span", {}, hour(begin + part * (now - begin), now)), part || 0.03));
  by("lanes").replaceChildren(...lanes.map((name) => make("div", { class: "lane" }, make("span", { class: "soft" }, name), make("div", {}, ...marks(inside.filter(({ kind }) => lane(kind) === name), place, width)))), hours);
  const last = told.filter((it) => it.at <= (chosen ?? Infinity)).slice(-LISTED).reverse();
  by("events").replaceChildren(...last.map(line));
}

const lane = (kind) => (KINDS[kind] ?? ["", "", "Nodes"])[2];
const at = (element, part) => { element.style.left = `${100 * Math.min(1, Math.max(0, part))}%`; return element; };

function marks(events, place, width) {
  const groups = [];
  for (const event of events) {
    const last = groups.at(-1);
    if (last && (place(event.at) - place(last[0].at)) * width < NEAR) last.push(event);
    else groups.push([event]);
  }
  return groups.map((group) => {
    // The worst of them shows.
    const worst = group.find(({ kind }) => KINDS[kind]?.[1] === "bad") ?? group.at(-1);
    const [sign, look] = KINDS[worst.kind] ?? ["·", ""];
    const mark = make("span", { class: `mark ${look}`, title: group.map(({ text }) => text).slice(0, 12).join("\n"), onclick: () => choose(Math.max(since, group.at(-1).at)) }, sign);
    return at(mark, place(group[0].at));
  });
}

function line(event) {
  const [sign, look] = KINDS[event.kind] ?? ["·", ""];
  const can = event.at >= since;
  const when = can ? make("button", { type: "button", class: "number soft", title: "Show the fleet as it was then", onclick: () => choose(event.at) }, time(event.at, now)) : make("span", { class: "number soft" }, time(event.at, now));
  const item = make("li", { class: event.fresh ? "new" : "" }, when, make("span", { class: look, ariaHidden: "true" }, sign), make("span", {}, event.text));
  event.fresh = false;
  return item;
}
