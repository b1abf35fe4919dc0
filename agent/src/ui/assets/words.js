// Formatting and DOM helpers. Names are user input, so they are only ever inserted as text nodes.

// A request to a machine that has lost power would otherwise wait for minutes.
export const REQUEST_TIMEOUT_MS = 10000;

// How each real server state is shown. `counted` follows a number, and the filter also accepts the `keywords`.
export const STATE_STYLES = {
  down: { symbol: "✕", color: "bad", label: "gets no traffic", counted: "down", keywords: "failed failing failure" },
  "was-down": { symbol: "✕", color: "bad", label: "down", keywords: "failed failing failure" },
  failing: {
    symbol: "!",
    color: "bad",
    label: "failing, but gets traffic",
    counted: "failing",
    keywords: "down failed failure",
  },
  suspect: { symbol: "?", color: "odd", label: "suspect", keywords: "failed failing failure" },
  "forced-down": { symbol: "✕", color: "odd", label: "forced down", keywords: "override" },
  drains: { symbol: "◐", color: "odd", label: "drained" },
  serves: { symbol: "●", color: "good", label: "serving" },
  idle: { symbol: "○", color: "soft", label: "has weight 0", counted: "with weight 0" },
  "stands-by": { symbol: "○", color: "soft", label: "standby", counted: "on standby" },
  unknown: { symbol: "○", color: "soft", label: "unknown" },
};

export function element(tag, properties, ...children) {
  const node = document.createElement(tag);
  for (const [key, value] of Object.entries(properties ?? {})) {
    if (key === "class") node.className = value;
    else if (key === "data") Object.assign(node.dataset, value);
    else node[key] = value;
  }
  node.append(...children.filter((child) => child !== ""));
  return node;
}

// Leaves an unchanged text alone, because a screen reader announces every replacement.
export function setText(node, text) {
  if (node.textContent !== text) node.textContent = text;
}

export const mutedText = (text) => element("span", { class: "soft number" }, text);

// Returns the text as strings and elements, with a `code` element for each part between backticks.
export const withCodeSpans = (text) =>
  text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? element("code", {}, part) : part));

// Returns a button that opens the node's details.
export const nodeButton = (name) =>
  element("button", { type: "button", class: "node", ariaHasPopup: "dialog", data: { node: name } }, name);

// Returns a button that opens the details of a real server without an agent.
export const serverButton = (address) =>
  element("button", { type: "button", class: "node", ariaHasPopup: "dialog", data: { server: address } }, address);

// Focuses the button of a node, or else of a real server.
export const focusButton = ({ node, server }) =>
  [...document.querySelectorAll("button.node")]
    .find(({ dataset }) => dataset.node === node && dataset.server === server)
    ?.focus({ preventScroll: true });

// Returns a link to a node's web UI, or an empty string if it has none.
export const webUiLink = (url, text) => (/^https?:\/\//.test(url) ? element("a", { href: url }, text) : "");

export const section = (title, ...children) => element("section", {}, element("h3", {}, title), ...children);

// Each fact is [title, value]. Facts without a value are omitted.
export const factList = (facts) =>
  element(
    "dl",
    {},
    ...facts.flatMap(([title, value]) => (value ? [element("dt", {}, title), element("dd", {}, value)] : [])),
  );

export const changeList = (changes) =>
  changes.length
    ? element("ul", { class: "changes" }, ...changes.map((line) => element("li", {}, ...withCodeSpans(line))))
    : "";

export const pluralize = (number, singular, plural) =>
  `${number.toLocaleString("en")} ${number === 1 ? singular : plural}`;

export function formatNumber(number) {
  if (number < 10000) return number.toLocaleString("en");
  const [size, unit] = [
    [1e12, "T"],
    [1e9, "G"],
    [1e6, "M"],
    [1e3, "k"],
  ].find(([size]) => number >= size);
  return `${(number / size).toFixed(number / size < 100 ? 1 : 0)}${unit}`;
}

// Formats bytes per second, such as `3.4 MB/s`.
export const formatByteRate = (bytes) => formatNumber(bytes).replace(/[kMGT]?$/, (unit) => ` ${unit}B/s`);

// Times are in UTC, like those in the agents' messages and in the output of `lvsctl`.
const dateFormat = (options) => new Intl.DateTimeFormat("en-GB", { timeZone: "UTC", ...options });
const minuteFormat = dateFormat({ hour: "2-digit", minute: "2-digit", timeZoneName: "short" });
const secondFormat = dateFormat({ hour: "2-digit", minute: "2-digit", second: "2-digit", timeZoneName: "short" });
const dayFormat = dateFormat({ day: "numeric", month: "short" });
export const dayNumber = (at) => Math.floor(at / 86400e3);
const dayUnlessToday = (at, now) => (dayNumber(at) === dayNumber(now) ? "" : `${dayFormat.format(at)}, `);

export const formatHourMinute = (at, now) => dayUnlessToday(at, now) + minuteFormat.format(at);
export const formatExactTime = (at, now) => dayUnlessToday(at, now) + secondFormat.format(at);
// Includes seconds only for times within the last hour.
export const formatEventTime = (at, now) => (now - at < 3600e3 ? secondFormat.format(at) : formatHourMinute(at, now));

export function formatDuration(milliseconds, round = Math.round) {
  const seconds = Math.floor(Math.max(0, milliseconds) / 1000);
  if (seconds < 90) return `${seconds} s`;
  if (seconds < 5400) return `${round(seconds / 60)} min`;
  if (seconds < 129600) return `${round(seconds / 3600)} h`;
  return pluralize(round(seconds / 86400), "day", "days");
}

let clock = 0; // The agent's time, or the selected past time.

// Returns an element with the time that has passed since `at`. `setClock` keeps it current.
export const elapsedSince = (at) =>
  element("span", { class: "elapsed number", data: { since: at } }, formatDuration(clock - at));

// Rounds down, so that nobody counts on time that is not left.
const formatRemaining = (until) => formatDuration(until - clock, Math.floor);

// Like `elapsedSince`, with the time that remains until `at`.
export const remainingUntil = (at) =>
  element("span", { class: "elapsed number", data: { until: at } }, formatRemaining(at));

export function setClock(now) {
  clock = now;
  for (const node of document.querySelectorAll(".elapsed")) {
    const { since, until } = node.dataset;
    setText(node, until ? formatRemaining(until) : formatDuration(clock - since));
  }
}

// Returns the nodes for a time and its age, such as `14:02:11 UTC (3 min ago)`.
export const sinceText = (at, now) => [
  element("span", { class: "number" }, formatExactTime(at, now)),
  " ",
  element("span", { class: "soft age" }, "(", elapsedSince(at), " ago)"),
];
