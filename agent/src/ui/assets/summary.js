// The top of the page: whether clients are served, and each cause of trouble with its consequences and next step.
import { changeList, element, formatExactTime, pluralize, remainingUntil, webUiLink, withCodeSpans } from "./words.js";

// CSS class, present title and past title of each fleet state.
const FLEET_STATES = {
  serving: ["good", "Serving.", "Was serving."],
  degraded: ["odd", "Serving, degraded.", "Was serving, degraded."],
  down: ["bad", "Outage.", "Outage."],
  unknown: ["bad", "May be down.", "May have been down."],
  empty: ["", "No VIP groups yet.", "No VIP groups yet."],
};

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
  const hints = allNotes.filter(
    ({ next_step: nextStep }) => isInOutage(fleet) && !fleet.pending && nextStep.includes("lvsctl rollback"),
  );
  const notes = allNotes.filter((note) => !hints.includes(note));
  const hasOutage = warnings.some(({ weight }) => weight === "outage");
  const [color, title, pastTitle] = fleet.awaits_takeover
    ? AWAITS_TAKEOVER
    : (FLEET_STATES[state] ?? FLEET_STATES.unknown);
  setTitle(
    [hasOutage ? "bad" : color, fleet.isPast ? pastTitle : title],
    warnings.length ? [hasOutage ? "bad" : "odd", `${pluralize(warnings.length, "warning", "warnings")}.`] : undefined,
  );
  byId("word").dataset.state = state;
  byId("headline").replaceChildren(...withCodeSpans(headline));
  byId("causes").replaceChildren(...[...hints, ...warnings].map(causeItem));
  byId("notes").hidden = !notes.length;
  byId("notes").querySelector("summary").textContent = pluralize(notes.length, "note", "notes");
  byId("notes")
    .querySelector("ul")
    .replaceChildren(...notes.map(causeItem));
}

// Shows the revision that is rolled back unless it is confirmed.
export function renderPending({ pending, revision, quorum, now }) {
  byId("pending").hidden = !pending;
  if (!pending) return;
  const { revision: number, back_to: backTo, deadline } = pending;
  const { author, message, changes } = revision;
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
      `Revision ${number} will be rolled back${backTo ? ` to revision ${backTo}` : ""} `,
      ...(quorum
        ? ["in ", remainingUntil(deadline), `, at ${formatExactTime(deadline, now)}`]
        : ["after the fleet has a quorum again"]),
      ", unless it is confirmed.",
    ),
    ...(revision.number === number
      ? [element("p", {}, `By ${author}${message && `: ${message}`}`), changeList(changes)]
      : []),
    step("Keep it", `lvsctl confirm ${number}`),
    step("Undo it", `lvsctl rollback --pending ${number}`),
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
export function renderDisconnected(message) {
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
  const worst = ["bad", "odd", "good"].find((expected) => shown.some(([color]) => color === expected));
  byId("icon").href = `/${worst ?? "unknown"}.svg`;
}

function causeItem({ weight, what, consequences, next_step: nextStep, command }) {
  const item = element("li", { class: `cause ${weight}` }, element("p", { class: "what" }, ...withCodeSpans(what)));
  if (consequences.length)
    item.append(element("ul", {}, ...consequences.map((line) => element("li", {}, ...withCodeSpans(line)))));
  if (nextStep || command)
    item.append(
      element(
        "p",
        { class: "next" },
        element("span", { class: "label" }, "Next"),
        element(
          "span",
          {},
          nextStep && element("span", {}, ...withCodeSpans(nextStep)),
          command && element("code", { class: "command" }, command),
        ),
      ),
    );
  return item;
}
