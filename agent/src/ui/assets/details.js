// The dialog with a node's details. It follows the fleet's state while it is open.
import { addressList, groupsOf, stateLabel, stateSince, trackedItem } from "./directors.js";
import { causesOfNode } from "./summary.js";
import { element, elapsedSince, focusNodeButton, mutedText, sinceText, withCodeSpans } from "./words.js";

const dialog = document.getElementById("details");
let currentFleet = null,
  selectedName = null;

export function initDetails() {
  document.getElementById("flow").addEventListener("click", ({ target }) => {
    const name = target.closest("[data-node]")?.dataset.node;
    // Selecting an address in order to copy it also ends with a click.
    const isSelectingText = !target.closest("button") && !getSelection().isCollapsed;
    if (name === undefined || isSelectingText) return;
    selectedName = name;
    renderDetails(currentFleet);
    dialog.showModal();
  });
  document.getElementById("details-close").addEventListener("click", closeDetails);
  // The content fills the dialog, so a click on the dialog itself is one on its backdrop.
  dialog.addEventListener("click", ({ target }) => target === dialog && closeDetails());
  dialog.addEventListener("close", () => {
    if (dialog.open) return; // The event is delayed, so another node's details may be open already.
    // The browser cannot restore the focus if an update has replaced the button.
    if (!document.activeElement.matches("button.node")) focusNodeButton(selectedName);
    selectedName = null;
  });
}

export const closeDetails = () => dialog.close();

export function renderDetails(fleet) {
  currentFleet = fleet;
  if (selectedName === null) return;
  const node = fleet.nodes.find(({ name }) => name === selectedName);
  document.getElementById("details-title").textContent = selectedName;
  const sections = node ? nodeSections(fleet, node) : [mutedText("This node is not a member of the fleet.")];
  document.getElementById("details-body").replaceChildren(...sections);
}

function nodeSections(fleet, node) {
  const state = element(
    "p",
    {},
    node.director || !node.reachable ? stateLabel(node) : element("span", { class: "state good" }, "reachable"),
    stateSince(node) ? element("span", {}, " since ", ...sinceText(stateSince(node), fleet.now)) : "",
  );
  const identity = [
    ["Addresses", node.addresses.join(", ")],
    ["Roles", node.roles.join(", ")],
    ["VIPs", addressList(groupsOf(fleet, node))],
  ];
  if (fleet.isPast) return [state, factList(identity), mutedText("The history has no other details.")];
  const facts = [...identity, ["Raft role", node.name === fleet.leader ? `${node.raft}, leader` : node.raft]];
  if (!node.reachable) return [state, factList(facts), warningSection(fleet, node)];
  facts.push(
    ["Version", node.version],
    ["Agent uptime", node.started ? elapsedSince(node.started) : ""],
    ["Revision", `${node.revision}, ${node.converged ? "in effect" : "not fully in effect"}`],
  );
  return [state, factList(facts), trackedSection(fleet, node), impactSection(node), warningSection(fleet, node)];
}

const section = (title, ...children) => element("section", {}, element("h3", {}, title), ...children);

// Each fact is [title, value]. Facts without a value are omitted.
const factList = (facts) =>
  element(
    "dl",
    {},
    ...facts.flatMap(([title, value]) => (value ? [element("dt", {}, title), element("dd", {}, value)] : [])),
  );

function trackedSection(fleet, node) {
  if (!node.director) return "";
  if (!node.tracked.length) return section("Tracked items", mutedText(node.started ? "None" : "Unknown"));
  const itemRow = (item) => {
    const notes = [
      item.since ? ["since ", ...sinceText(item.since, fleet.now)] : [],
      item.mandatory ? ["mandatory"] : [],
      item.weight ? [`weight ${item.weight}`] : [],
    ].filter((parts) => parts.length);
    const row = trackedItem(item);
    if (item.reason) row.append(element("p", {}, ...withCodeSpans(item.reason)));
    row.append(element("p", { class: "soft" }, ...notes.flatMap((parts, index) => [index ? " · " : "", ...parts])));
    return row;
  };
  return section("Tracked items", element("ul", { class: "tracked" }, ...node.tracked.map(itemRow)));
}

function impactSection({ stop_outage: stopOutage, stop_warning: stopWarning, failure_outage: failureOutage }) {
  if (stopOutage === null) return "";
  const impact = (outage, safeText, warning = "") =>
    element(
      "div",
      {},
      element("span", { class: outage ? "bad" : "good" }, outage ? "Outage" : safeText),
      ...[outage, warning].filter(Boolean).map((line) => element("p", {}, ...withCodeSpans(line))),
    );
  return section(
    "If this machine goes down",
    factList([
      ["Clean stop", impact(stopOutage, "No outage", stopWarning)],
      ["Crash", impact(failureOutage, "The VIPs stay available")],
    ]),
  );
}

function warningSection(fleet, node) {
  const causes = causesOfNode(fleet, node.name).map(({ what }) => what);
  const itemReasons = node.tracked.map(({ reason }) => reason).filter(Boolean);
  const lines = [];
  // The sources overlap, and a tracked item's failure is shown with the item.
  for (const line of [...causes, ...node.warnings, node.unready, node.sign_of_life].filter(Boolean))
    if (!lines.some((shown) => shown.includes(line)) && !itemReasons.some((reason) => line.includes(reason)))
      lines.push(line);
  if (!lines.length) return itemReasons.length ? "" : section("Warnings", mutedText("None"));
  const items = lines.map((line) => element("li", {}, ...withCodeSpans(line)));
  return section("Warnings", element("ul", { class: "warnings" }, ...items));
}
