// The top of the page: whether clients are served, and each cause of trouble with its consequences and next step.
import { changeList, element, formatExactTime, pluralize, remainingUntil, webUiLink, withCodeSpans } from "./words.js";

// CSS class and title of each fleet state.
const FLEET_STATES = {
  serving: ["good", "Serving."],
  degraded: ["odd", "Serving, degraded."],
  down: ["bad", "Outage."],
  unknown: ["bad", "May be down."],
  empty: ["", "No VIP groups yet."],
};
const PAST_STATES = { down: FLEET_STATES.down, unknown: ["soft", "State unknown."] };
const ICON_COLORS = { bad: "#c9352b", odd: "#d58512", good: "#2f8f5b", soft: "#8a9299" }; // Worst first.
const MAX_SERVER_CARDS = 3; // More warnings about real servers share one card.

// The fleet cannot verify that another router serves, but that is expected during a migration.
const AWAITS_TAKEOVER = ["odd", "Left to another router."];

const byId = (id) => document.getElementById(id);

// Whether clients may get no answer now.
export const isInOutage = ({ summary, awaits_takeover: awaitsTakeover }) =>
  ["down", "unknown"].includes(summary.state) && !awaitsTakeover;

// Returns the causes that need attention and affect the node.
export const causesOfNode = (fleet, name) =>
  fleet.summary.causes.filter(({ weight, nodes }) => weight !== "note" && nodes.includes(name));

export function renderSummary(fleet) {
  const { state, headline, causes } = fleet.summary;
  const warnings = causes.filter(({ weight }) => weight !== "note"),
    allNotes = causes.filter(({ weight }) => weight === "note");
  // A recent revision is the likeliest cause of an outage, so that note is not folded. The banner already names it.
  const hints = allNotes.filter(({ kind }) => isInOutage(fleet) && !fleet.pending && kind === "recent-change");
  const notes = allNotes.filter((note) => !hints.includes(note));
  const hasOutage = warnings.some(({ weight }) => weight === "outage");
  const states = fleet.isPast ? PAST_STATES : FLEET_STATES;
  const [color, title] = fleet.awaits_takeover ? AWAITS_TAKEOVER : (states[state] ?? states.unknown);
  setTitle(
    [hasOutage ? "bad" : color, title],
    warnings.length ? [hasOutage ? "bad" : "odd", `${pluralize(warnings.length, "warning", "warnings")}.`] : undefined,
  );
  byId("word").dataset.state = state;
  byId("headline").replaceChildren(...withCodeSpans(headline));
  byId("causes").replaceChildren(...hints.map(causeItem), ...warningItems(warnings));
  byId("notes").hidden = !notes.length;
  byId("notes").querySelector("summary").textContent = pluralize(notes.length, "note", "notes");
  byId("notes")
    .querySelector("ul")
    .replaceChildren(...notes.map(causeItem));
}

function warningItems(warnings) {
  const isAboutServers = ({ weight, kind }) => weight !== "outage" && kind === "real-servers";
  const merged = warnings.filter(isAboutServers);
  if (merged.length <= MAX_SERVER_CARDS) return warnings.map(causeItem);
  const card = element(
    "details",
    { id: "server-warnings", open: byId("server-warnings")?.open ?? false },
    element("summary", { class: "what" }, `${merged.length} warnings about real servers`),
    element("ul", {}, ...merged.map(({ what }) => element("li", {}, ...withCodeSpans(what)))),
  );
  return [
    ...warnings.filter((warning) => !isAboutServers(warning)).map(causeItem),
    element("li", { class: "cause trouble" }, card, nextStepLine(merged[0])),
  ];
}

// Shows the revisions that are rolled back unless they are confirmed.
export function renderPending({ pending, quorum, now }) {
  byId("pending").hidden = !pending;
  if (!pending) return;
  const { revision: number, back_to: backTo, deadline, revisions } = pending;
  const [subject, pronoun] =
    number - backTo > 1 ? [`Revisions ${backTo + 1} to ${number}`, "them"] : [`Revision ${number}`, "it"];
  const step = (label, command) =>
    element(
      "p",
      { class: "next" },
      element("span", { class: "label" }, label),
      element("span", {}, element("code", { class: "command" }, command)),
    );
  byId("pending").replaceChildren(
    element(
      "p",
      { class: "what" },
      `${subject} will be rolled back${backTo ? ` to revision ${backTo}` : ""} `,
      ...(quorum
        ? ["in ", remainingUntil(deadline), `, at ${formatExactTime(deadline, now)}`]
        : ["after the fleet has a quorum again"]),
      `, unless you confirm ${pronoun}.`,
    ),
    element("p", {}, "The rollback comes early if a working service or VIP group goes down for 10 s."),
    ...revisions.flatMap(({ number: own, author, message, changes }) => [
      element("p", {}, `Revision ${own} by ${author}${message && `: ${message}`}`),
      changeList(changes),
    ]),
    step(`Keep ${pronoun}`, `lvsctl confirm ${number}`),
    step(`Undo ${pronoun}`, `lvsctl rollback --pending ${number}`),
  );
}

// Links to the web UIs of other nodes. Each entry is [name, URL].
export function renderOtherWebUis(entries) {
  const links = entries.flatMap(([name, url], index) => [index ? ", " : "", webUiLink(url, name)]);
  byId("elsewhere").hidden = !entries.length;
  if (!entries.length) return;
  byId("elsewhere").replaceChildren(
    element("p", {}, "Try the web UI of ", ...links, "."),
    element(
      "p",
      { class: "soft" },
      ...withCodeSpans(`If it asks for a login, run \`lvsctl open --node ${entries[0][0]}\`.`),
    ),
  );
}

// Shows that the fleet's state is not known to this page.
export function renderUnknownState(message) {
  setTitle(["", message]);
  delete byId("word").dataset.state;
  byId("headline").replaceChildren();
}

// Each part is [CSS class, text]. The favicon gets the worst class.
function setTitle(...parts) {
  const shown = parts.filter(Boolean),
    text = shown.map(([, text]) => text).join(" "),
    spans = shown.map(([color, text]) => element("span", { class: color }, `${text} `));
  const title = byId("word");
  // A screen reader announces every replacement.
  if (spans.length !== title.children.length || spans.some((span, index) => !span.isEqualNode(title.children[index])))
    title.replaceChildren(...spans);
  document.title = `${byId("fleet").textContent}: ${text}`;
  setIcon(Object.keys(ICON_COLORS).find((expected) => shown.some(([color]) => color === expected)) ?? "soft");
}

// The icon needs no request, because it must turn grey when the node is dead.
function setIcon(color) {
  const disc = `<circle cx="8" cy="8" r="7" class="${color}" fill="${ICON_COLORS[color]}"/>`;
  const svg = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 16 16">${disc}</svg>`;
  byId("icon").href = `data:image/svg+xml,${encodeURIComponent(svg)}`;
}

function causeItem(cause) {
  const { weight, what, consequences } = cause;
  return element(
    "li",
    { class: `cause ${weight}` },
    element("p", { class: "what" }, ...withCodeSpans(what)),
    consequences.length
      ? element("ul", {}, ...consequences.map((line) => element("li", {}, ...withCodeSpans(line))))
      : "",
    nextStepLine(cause),
  );
}

function nextStepLine({ next_step: nextStep, command }) {
  if (!nextStep && !command) return "";
  return element(
    "p",
    { class: "next" },
    element("span", { class: "label" }, "Next"),
    element(
      "span",
      {},
      nextStep && element("span", {}, ...withCodeSpans(nextStep)),
      command && element("code", { class: "command" }, command),
    ),
  );
}
