// The directors with their states, VIPs and tracked items: cards beside the services, or a table if there are none.
import { causesOfNode } from "./summary.js";
import { element, elapsedSince, mutedText, nodeButton, sinceText, withCodeSpans } from "./words.js";

const MAX_LISTED_ADDRESSES = 4; // The node's details list all.
const MAX_LISTED_ITEMS = 6; // Likewise.
// Symbol and CSS class of each director state.
const DIRECTOR_STYLES = {
  holder: ["▲", "active"],
  announcing: ["▲", "active"],
  standby: ["●", "good"],
  ready: ["●", "good"],
  unreachable: ["✕", "bad"],
  unknown: ["○", "soft"],
};
// Symbol and CSS class of each tracked item result, worst first.
const RESULT_STYLES = { failing: ["✕", "bad"], pending: ["○", "soft"], passing: ["✓", "good"] };

// Returns the VIP groups whose traffic the node gets. A router uses the directors whose route is as good as that of the
// group's `holder`. A group that is left to another program is where that program has it.
export const groupsOf = (fleet, { name }) =>
  fleet.vips.filter(({ holder, routes, served_by_others: others }) => {
    if (others) return others.includes(name);
    return routes ? holder && routes[name]?.[0] === routes[holder][0] : holder === name;
  });

// Returns `STATE: REASON` of the node's first route that is not ready, or an empty string.
const routeProblem = (fleet, { name }) =>
  fleet.vips
    .map(({ routes }) => routes?.[name])
    .find((route) => route && route[0] !== "ready")
    ?.filter(Boolean)
    .join(": ") ?? "";

// Returns when the node's state began, or 0 if that is unknown.
export const stateSince = ({ since }) => since;

export function stateLabel(fleet, node) {
  const heldGroups = fleet.vips.filter(({ holder, routes }) => !routes && holder === node.name);
  const isYielding = heldGroups.length > 0 && heldGroups.every((group) => group.served_by_others);
  const state = isYielding ? "yielding" : node.state;
  const [symbol, color] = DIRECTOR_STYLES[state] ?? ["◐", "odd"];
  return element("span", { class: `state ${color}` }, element("span", { ariaHidden: "true" }, symbol), ` ${state}`);
}

// Returns why the director is not ready. A reason that is listed as a cause is not repeated.
function reasonLine(fleet, node) {
  const reason = routeProblem(fleet, node) || (causesOfNode(fleet, node.name).length ? "" : node.unready);
  return reason && node.reachable ? element("p", { class: "soft" }, ...withCodeSpans(reason)) : "";
}

function truncated(rows, limit) {
  if (rows.length <= limit) return rows;
  return [...rows.slice(0, limit - 1), element("li", { class: "soft" }, `and ${rows.length - limit + 1} more`)];
}

export function addressList(fleet, node, limit = Infinity) {
  const rows = groupsOf(fleet, node).flatMap(({ name, addresses, set, served_by_others: others }) => {
    const label = [name, set && `set ${set}`, others && "by another program"].filter(Boolean).join(" · ");
    return addresses.length
      ? addresses.map((address) => element("li", { class: "number" }, address, " ", mutedText(label)))
      : [element("li", {}, label)];
  });
  return rows.length ? element("ul", { class: "addresses" }, ...truncated(rows, limit)) : "";
}

export function trackedItem({ kind, name, result }) {
  const [symbol, color] = RESULT_STYLES[result] ?? RESULT_STYLES.pending;
  return element(
    "li",
    { data: { item: name, result } },
    element("span", { class: color, ariaHidden: "true" }, symbol),
    element("span", {}, name, " ", mutedText(kind)),
    element("span", { class: color }, result),
  );
}

function trackedList({ tracked }) {
  if (!tracked.length) return "";
  const rank = ({ result }) => Object.keys(RESULT_STYLES).indexOf(result);
  const rows = [...tracked].sort((a, b) => rank(a) - rank(b)).map(trackedItem);
  return element("ul", { class: "tracked" }, ...truncated(rows, MAX_LISTED_ITEMS));
}

function directorElement(tag, className, fleet, node, ...children) {
  const classes = [className, groupsOf(fleet, node).length && "holds", !node.reachable && "lost"];
  const data = { director: node.name, node: node.name, state: node.state };
  return element(tag, { class: classes.filter(Boolean).join(" "), data }, ...children);
}

export const directorCard = (fleet, node) =>
  directorElement(
    "article",
    "card",
    fleet,
    node,
    element("h3", {}, nodeButton(node.name)),
    element(
      "p",
      {},
      stateLabel(fleet, node),
      stateSince(node) ? element("span", { class: "soft" }, " for ", elapsedSince(stateSince(node))) : "",
    ),
    reasonLine(fleet, node),
    addressList(fleet, node, MAX_LISTED_ADDRESSES),
    element("p", { class: "soft number load" }),
    trackedList(node),
  );

export function directorTable(fleet, directors) {
  // A report without a start time does not list the tracked items either.
  const trackedCell = (node) => trackedList(node) || mutedText(node.reachable && node.started ? "none" : "unknown");
  const columns = [
    ["State", (node) => [stateLabel(fleet, node), reasonLine(fleet, node)]],
    !fleet.isPast && ["Since", (node) => (stateSince(node) ? sinceText(stateSince(node), fleet.now) : [])],
    ["VIPs", (node) => [addressList(fleet, node, MAX_LISTED_ADDRESSES)]],
    !fleet.isPast && ["Tracked items", (node) => [trackedCell(node)]],
  ].filter(Boolean);
  const row = (node) =>
    directorElement(
      "tr",
      "",
      fleet,
      node,
      element(
        "th",
        { scope: "row" },
        nodeButton(node.name),
        element("p", { class: "soft number" }, node.addresses[0] ?? ""),
      ),
      ...columns.map(([title, cell]) => element("td", { data: { title } }, ...cell(node))),
    );
  const titles = ["Director", ...columns.map(([title]) => title)];
  return element(
    "table",
    {},
    element("thead", {}, element("tr", {}, ...titles.map((title) => element("th", { scope: "col" }, title)))),
    element("tbody", {}, ...directors.map(row)),
  );
}

// The history names only the nodes that an event was about.
export const unrecordedNodes = ({ isPast }) =>
  isPast ? element("p", { class: "soft" }, "Any other nodes: unknown") : "";

// Lists the candidates that appear neither as a director nor as a service's real server, such as a witness.
export function otherNodes(fleet, candidates) {
  const realServers = new Set(fleet.services.flatMap(({ servers }) => servers.map(([, node]) => node)));
  const nodes = candidates.filter(({ name, director }) => !director && !realServers.has(name));
  const item = ({ name, reachable }) =>
    element("li", {}, nodeButton(name), reachable ? "" : element("span", { class: "bad" }, " unreachable"));
  return nodes.length
    ? element("ul", { class: "others" }, element("li", { class: "soft" }, "Other nodes:"), ...nodes.map(item))
    : "";
}
