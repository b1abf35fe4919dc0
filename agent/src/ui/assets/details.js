// The dialog with the details of a node or a real server. It follows the fleet's state while it is open.
import { addressList, stateLabel, stateSince, trackedItem } from "./directors.js";
import { fillServerSections, refreshServerSections, serverSections } from "./servers.js";
import { causesOfNode, isInOutage } from "./summary.js";
import {
  element,
  elapsedSince,
  factList,
  focusButton,
  mutedText,
  section,
  sinceText,
  webUiLink,
  withCodeSpans,
} from "./words.js";

const dialog = document.getElementById("details");
const body = document.getElementById("details-body");
let currentFleet = null,
  selected = null; // Has the name of a `node`, or the address of a `server`.

export function initDetails() {
  document.getElementById("flow").addEventListener("click", ({ target }) => {
    const data = target.closest("[data-node], [data-server]")?.dataset;
    // Selecting an address in order to copy it also ends with a click.
    const isSelectingText = !target.closest("button") && !getSelection().isCollapsed;
    if (data === undefined || isSelectingText) return;
    selected = { node: data.node, server: data.server };
    renderDetails(currentFleet);
    refreshServerSections(body);
    dialog.showModal();
  });
  document.getElementById("details-close").addEventListener("click", closeDetails);
  // The content fills the dialog, so a click on the dialog itself is one on its backdrop.
  dialog.addEventListener("click", ({ target }) => target === dialog && closeDetails());
  dialog.addEventListener("close", () => {
    if (dialog.open) return; // The event is delayed, so another node's details may be open already.
    // The browser cannot restore the focus if an update has replaced the button.
    if (selected && !document.activeElement.matches("button.node")) focusButton(selected);
    selected = null;
    body.replaceChildren();
  });
}

export const closeDetails = () => dialog.close();

export const setDetailsTraffic = (traffic) => refreshServerSections(body, traffic);

export function renderDetails(fleet) {
  currentFleet = fleet;
  if (selected === null) return;
  const node = fleet.nodes.find(({ name }) => name === selected.node);
  document.getElementById("details-title").textContent = selected.node ?? selected.server;
  const sections = node
    ? nodeSections(fleet, node)
    : serverSections(fleet, ({ address }) => address === selected.server);
  const absence = selected.node ? "This node is not a member of the fleet." : "No service uses this real server.";
  body.replaceChildren(...(sections.length ? sections : [mutedText(absence)]));
  fillServerSections(body);
}

function nodeSections(fleet, node) {
  const state = element(
    "p",
    {},
    node.director || !node.reachable || fleet.isPast
      ? stateLabel(fleet, node)
      : element("span", { class: "state good" }, "reachable"),
    stateSince(node) ? element("span", {}, " since ", ...sinceText(stateSince(node), fleet.now)) : "",
  );
  const vips = ["VIPs", addressList(fleet, node)];
  const servers = serverSections(fleet, (server) => server.node === node.name);
  if (fleet.isPast) {
    const recorded = factList([["Reason", node.unready], vips]);
    return [state, recorded, ...servers, mutedText("The history has no other details.")];
  }
  const facts = [
    ["Addresses", node.addresses.join(", ")],
    ["Roles", node.roles.join(", ")],
    vips,
    ["Raft role", node.name === fleet.leader ? `${node.raft}, leader` : node.raft],
  ];
  if (!node.reachable) return [state, factList(facts), ...servers, warningSection(fleet, node)];
  facts.push(
    ["Version", node.version],
    ["Agent uptime", node.started ? elapsedSince(node.started) : ""],
    ["Revision", `${node.revision}, ${node.converged ? "in effect" : "not fully in effect"}`],
    ["Holder's connections", [node.connections?.state, node.connections?.reason].filter(Boolean).join(": ")],
    ["Web UI", node.name === fleet.node ? "" : webUiLink(node.web_ui, node.web_ui)],
  );
  const others = [trackedSection(fleet, node), impactSection(fleet, node), warningSection(fleet, node)];
  return [state, factList(facts), ...servers, ...others];
}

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

function impactSection(fleet, { stop_outage: stopOutage, stop_warning: stopWarning, failure_outage: failureOutage }) {
  if (stopOutage === null) return "";
  // The prediction compares with the present, so it is no good news during an outage.
  const harmless = (text) =>
    isInOutage(fleet) ? mutedText("No further outage") : element("span", { class: "good" }, text);
  const impact = (outage, safeText, warning = "") =>
    element(
      "div",
      {},
      outage ? element("span", { class: "bad" }, "Outage") : harmless(safeText),
      ...[outage, warning].filter(Boolean).map((line) => element("p", {}, ...withCodeSpans(line))),
    );
  return section(
    "If this machine goes down",
    isInOutage(fleet) ? element("p", { class: "bad" }, "Clients may already get no answer.") : "",
    factList([
      ["Clean stop", impact(stopOutage, "No outage", stopWarning)],
      ["Crash", impact(failureOutage, "The VIPs stay available")],
    ]),
  );
}

function warningSection(fleet, node) {
  const causes = causesOfNode(fleet, node.name);
  // A tracked item's failure is shown with the item.
  const hasFailingItem = node.tracked.some(({ reason }) => reason);
  const lines = causes.filter(({ kind }) => kind !== "tracked-item").map(({ what }) => what);
  // A cause or an item already says what the node reports itself.
  if (!causes.length && !hasFailingItem) lines.push(...node.warnings);
  if (!lines.length && !hasFailingItem && node.unready) lines.push(node.unready);
  if (node.sign_of_life && !causes.some(({ kind }) => kind === "split")) lines.push(node.sign_of_life);
  if (!lines.length) return hasFailingItem ? "" : section("Warnings", mutedText("None"));
  const items = lines.map((line) => element("li", {}, ...withCodeSpans(line)));
  return section("Warnings", element("ul", { class: "warnings" }, ...items));
}
