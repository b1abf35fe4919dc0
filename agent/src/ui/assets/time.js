// The event timeline, and the slider that selects a past time.
import {
  changeList,
  element,
  formatEventTime,
  formatExactTime,
  formatHourMinute,
  pluralize,
  setText,
  withCodeSpans,
} from "./words.js";

const HOUR = 3600e3;
const TIME_RANGES = [
  ["1 hour", HOUR],
  ["1 day", 24 * HOUR],
  ["1 week", 168 * HOUR],
  ["all", Infinity],
];
const FIRST_LISTED_EVENTS = 14;
const MORE_LISTED_EVENTS = 50;
const MIN_MARK_GAP_PX = 16; // Closer marks are merged.
// Symbol, CSS class and lane of each event kind. Other kinds are drawn as a dot in the Nodes lane.
const EVENT_STYLES = {
  "vips-moved": ["▲", "", "VIPs"],
  "trial-vip-moved": ["▲", "", "VIPs"],
  "vips-lost": ["✕", "bad", "VIPs"],
  "no-quorum": ["!", "bad", "VIPs"],
  "address-conflict": ["!", "bad", "VIPs"],
  "address-conflict-ended": ["●", "good", "VIPs"],
  "real-server-down": ["✕", "bad", "Servers"],
  "real-server-up": ["●", "good", "Servers"],
  "real-server-suspect": ["?", "odd", "Servers"],
  "real-server-cleared": ["●", "good", "Servers"],
  drained: ["◐", "odd", "Servers"],
  undrained: ["●", "good", "Servers"],
  "pool-short": ["!", "odd", "Servers"],
  "pool-back": ["●", "good", "Servers"],
  "node-lost": ["✕", "bad", "Nodes"],
  "node-back": ["●", "good", "Nodes"],
  "node-replaced": ["■", "odd", "Nodes"],
  "director-drained": ["◐", "odd", "Nodes"],
  "director-undrained": ["●", "good", "Nodes"],
  "tracking-failed": ["✕", "bad", "Nodes"],
  "tracking-recovered": ["✓", "good", "Nodes"],
  change: ["■", "", "Changes"],
  act: ["□", "", "Changes"],
};
const ARROW_DIRECTIONS = { ArrowLeft: -1, ArrowDown: -1, ArrowRight: 1, ArrowUp: 1 };
const LANES = ["VIPs", "Servers", "Nodes", "Changes"];

const byId = (id) => document.getElementById(id);
const slider = byId("moment");
let allEvents = [],
  historyStart = 0,
  now = 0,
  rangeLength = null,
  listLength = FIRST_LISTED_EVENTS,
  selectedTime = null,
  selectTime = () => {};

export function initTimeline(onSelect) {
  selectTime = (at) => {
    selectedTime = at;
    renderTimeline();
    onSelect(at);
  };
  byId("spans").append(
    ...TIME_RANGES.map(([name, length]) =>
      element(
        "button",
        {
          type: "button",
          data: { length },
          onclick: () => {
            rangeLength = length;
            renderAxis();
          },
        },
        name,
      ),
    ),
  );
  slider.addEventListener("input", () =>
    selectTime(Number(slider.value) >= Number(slider.max) ? null : Math.max(historyStart, Number(slider.value))),
  );
  // The slider's own step is a millisecond.
  slider.addEventListener("keydown", (event) => {
    if (!(event.key in ARROW_DIRECTIONS) || event.altKey || event.metaKey) return;
    event.preventDefault();
    selectAdjacentEvent(ARROW_DIRECTIONS[event.key]);
  });
  byId("more").addEventListener("click", () => {
    listLength += MORE_LISTED_EVENTS;
    renderList();
  });
  byId("to-events").addEventListener("click", () => byId("time").scrollIntoView());
  byId("back").addEventListener("click", () => selectTime(null));
  byId("earlier").addEventListener("click", () => selectAdjacentEvent(-1));
  byId("later").addEventListener("click", () => selectAdjacentEvent(1));
  addEventListener("keydown", (event) => {
    // In a dialog, Escape only closes the dialog.
    if (event.key === "Escape" && selectedTime !== null && !document.querySelector("dialog[open]")) selectTime(null);
  });
  new ResizeObserver(renderAxis).observe(byId("lanes"));
}

// Each event is [time, kind, text], and for a revision its changes. `uncommitted` replaces all earlier uncommitted
// events, and with `all` so does `events` for the others. `since` is the earliest time that can be selected.
export function addEvents({ events: committed, uncommitted, since, all }) {
  if (all) allEvents = [];
  const isFirstBatch = allEvents.length === 0;
  const wasListed = (at, text) =>
    allEvents.some((event) => event.uncommitted && event.at === at && event.text === text);
  allEvents = [
    ...allEvents.filter((event) => !event.uncommitted),
    ...committed.map(([at, kind, text, changes]) => ({ at, kind, text, changes, fresh: !isFirstBatch })),
    ...uncommitted.map(([at, kind, text]) => ({
      at,
      kind,
      text,
      fresh: !isFirstBatch && !wasListed(at, text),
      uncommitted: true,
    })),
  ].sort((a, b) => a.at - b.at);
  historyStart = since;
  renderTimeline();
}

export const selectTimeOnTimeline = (at) => selectTime(at);

export function resetTimeline() {
  allEvents = [];
  selectedTime = null;
  renderTimeline();
}

export function setCurrentTime(at) {
  now = at;
  renderAxis();
  for (const label of byId("events").querySelectorAll("[data-time]"))
    setText(label, formatEventTime(Number(label.dataset.time), now));
}

function selectAdjacentEvent(direction) {
  const current = selectedTime ?? now;
  const eventTimes = allEvents.map(({ at }) => at).filter((at) => at >= historyStart);
  const next = direction < 0 ? eventTimes.filter((at) => at < current).at(-1) : eventTimes.find((at) => at > current);
  if (next !== undefined) selectTime(next);
  else if (direction > 0) selectTime(null);
}

function renderTimeline() {
  byId("time").hidden = byId("to-events").hidden = allEvents.length === 0;
  renderAxis();
  renderList();
}

// The lanes and the slider have the same scale.
function renderAxis() {
  if (!allEvents.length || !now) return;
  // The default range is one day, or one hour if all events fit in it.
  rangeLength ??= TIME_RANGES.find(([, length]) => now - allEvents[0].at < length || length === 24 * HOUR)[1];
  const oldest = Math.max(historyStart, Math.min(allEvents[0].at, now - HOUR));
  const rangeStart = rangeLength === Infinity ? oldest : now - rangeLength,
    toFraction = (at) => (at - rangeStart) / (now - rangeStart);
  for (const button of byId("spans").children)
    button.ariaPressed = String(Number(button.dataset.length) === rangeLength);
  slider.min = rangeStart;
  slider.max = now;
  slider.value = selectedTime ?? now;
  slider.ariaValueText = selectedTime === null ? "now" : formatExactTime(selectedTime, now);
  const width = slider.clientWidth;
  const visible = allEvents.filter(({ at }) => at >= rangeStart);
  const lanes = LANES.filter((name) => visible.some(({ kind }) => laneOf(kind) === name));
  const axis = element("div", { id: "hours", class: "soft number" });
  for (const fraction of width < 500 ? [0, 0.5] : [0, 0.25, 0.5, 0.75])
    axis.append(
      positionAt(
        element("span", {}, formatHourMinute(rangeStart + fraction * (now - rangeStart), now)),
        fraction || 0.03,
      ),
    );
  byId("lanes").replaceChildren(
    ...lanes.map((name) =>
      element(
        "div",
        { class: "lane" },
        element("span", { class: "soft" }, name),
        element(
          "div",
          {},
          ...createMarks(
            visible.filter(({ kind }) => laneOf(kind) === name),
            toFraction,
            width,
          ),
        ),
      ),
    ),
    axis,
  );
}

function renderList() {
  const focusedKey = document.activeElement.closest("#events li")?.dataset.key;
  const earlier = allEvents.filter((event) => event.at <= (selectedTime ?? Infinity));
  const rows = earlier.slice(-listLength).reverse().map(eventRow);
  byId("events").replaceChildren(...rows);
  const focusedRow = rows.find(({ dataset }) => dataset.key === focusedKey);
  focusedRow?.querySelector("button")?.focus({ preventScroll: true });
  byId("more").hidden = rows.length === earlier.length;
  byId("more").textContent = `Show more (${pluralize(earlier.length - rows.length, "older event", "older events")})`;
}

const laneOf = (kind) => (EVENT_STYLES[kind] ?? ["", "", "Nodes"])[2];
const positionAt = (node, fraction) => {
  node.style.left = `${100 * Math.min(1, Math.max(0, fraction))}%`;
  return node;
};

function createMarks(events, toFraction, width) {
  const groups = [];
  for (const event of events) {
    const last = groups.at(-1);
    if (last && (toFraction(event.at) - toFraction(last[0].at)) * width < MIN_MARK_GAP_PX) last.push(event);
    else groups.push([event]);
  }
  return groups.map((group) => {
    // A merged mark shows the symbol of its worst event.
    const worst = group.find(({ kind }) => EVENT_STYLES[kind]?.[1] === "bad") ?? group.at(-1);
    const [symbol, color] = EVENT_STYLES[worst.kind] ?? ["·", ""];
    const mark = element(
      "span",
      {
        class: `mark ${color}`,
        title: group
          .map(({ text, uncommitted }) => `${text.replaceAll("`", "")}${uncommitted ? " (uncommitted)" : ""}`)
          .slice(0, 12)
          .join("\n"),
        onclick: () => selectTime(Math.max(historyStart, group.at(-1).at)),
      },
      symbol,
    );
    return positionAt(mark, toFraction(group[0].at));
  });
}

const uncommittedTag = () =>
  element(
    "span",
    { class: "uncommitted", title: "Not in the fleet's log yet, so other nodes may not show it" },
    "uncommitted",
  );

function eventRow(event) {
  const [symbol, color] = EVENT_STYLES[event.kind] ?? ["·", ""];
  const isSelectable = event.at >= historyStart;
  const when = isSelectable
    ? element(
        "button",
        {
          type: "button",
          class: "number soft",
          title: "Show the fleet as it was then",
          onclick: () => selectTime(event.at),
        },
        formatEventTime(event.at, now),
      )
    : element("span", { class: "number soft" }, formatEventTime(event.at, now));
  when.dataset.time = event.at;
  const item = element(
    "li",
    { class: event.fresh ? "new" : "", data: { kind: event.kind, key: `${event.at} ${event.text}` } },
    when,
    element("span", { class: color, ariaHidden: "true" }, symbol),
    element(
      "div",
      {},
      ...withCodeSpans(event.text),
      " ",
      event.uncommitted ? uncommittedTag() : "",
      changeList(event.changes ?? []),
    ),
  );
  event.fresh = false;
  return item;
}
