// How figures, times and states are said, and how elements are made. Names are users' text: they only ever become text nodes.

export const SIGNS = {
  serves: ["●", "good", "serving"],
  drains: ["◐", "odd", "drained"],
  down: ["✕", "bad", "gets no traffic"],
  idle: ["○", "soft", "has weight 0"],
  "stands-by": ["○", "soft", "standby"],
};

export function make(tag, about, ...children) {
  const element = document.createElement(tag);
  for (const [key, value] of Object.entries(about ?? {})) {
    if (key === "class") element.className = value;
    else if (key === "data") Object.assign(element.dataset, value);
    else element[key] = value;
  }
  element.append(...children.filter((child) => child !== ""));
  return element;
}

export const soft = (text) => make("span", { class: "soft number" }, text);

export const count = (number, one, many) => `${number.toLocaleString("en")} ${number === 1 ? one : many}`;

export function amount(number) {
  if (number < 10000) return number.toLocaleString("en");
  const [size, unit] = [[1e12, "T"], [1e9, "G"], [1e6, "M"], [1e3, "k"]].find(([size]) => number >= size);
  return `${(number / size).toFixed(number / size < 100 ? 1 : 0)}${unit}`;
}

// `3.4 MB/s`.
export const flow = (bytes) => amount(bytes).replace(/[kMGT]?$/, (unit) => ` ${unit}B/s`);

const clock = (options) => new Intl.DateTimeFormat("en-GB", options);
const minutes = clock({ hour: "2-digit", minute: "2-digit" });
const seconds = clock({ hour: "2-digit", minute: "2-digit", second: "2-digit" });
const days = clock({ day: "numeric", month: "short" });
const isToday = (at, now) => new Date(at).toDateString() === new Date(now).toDateString();

export const hour = (at, now) => (isToday(at, now) ? minutes.format(at) : `${days.format(at)} ${minutes.format(at)}`);
// With seconds only of the last hour.
export const time = (at, now) => (now - at < 3600e3 ? seconds.format(at) : hour(at, now));
export const exact = (at, now) => (isToday(at, now) ? seconds.format(at) : `${days.format(at)}, ${seconds.format(at)}`);

export function ago(at, now) {
  const span = Math.max(0, now - at) / 1000;
  if (span < 90) return "just now";
  if (span < 5400) return `${Math.round(span / 60)} min ago`;
  if (span < 129600) return `${Math.round(span / 3600)} h ago`;
  return `${Math.round(span / 86400)} days ago`;
}
