// The top of the page: whether clients are served, and each cause of trouble with its consequences and next step.
import { element, pluralize, withCodeSpans } from "./words.js";

// CSS class, present title and past title of each fleet state.
const FLEET_STATES = {
  serving: ["good", "Serving.", "Was serving."],
  degraded: ["odd", "Serving, degraded.", "Was serving, degraded."],
  down: ["bad", "Outage.", "Outage."],
  unknown: ["bad", "May be down.", "May have been down."],
  empty: ["", "No VIP groups yet.", "No VIP groups yet."],
};

const byId = (id) => document.getElementById(id);

// Returns the causes that need attention and affect the node.
export const causesOfNode = (fleet, name) =>
  fleet.summary.causes.filter(({ weight, nodes }) => weight !== "note" && nodes.includes(name));

export function renderSummary(fleet) {
  const { state, headline, causes } = fleet.summary;
  const warnings = causes.filter(({ weight }) => weight !== "note"),
    notes = causes.filter(({ weight }) => weight === "note");
  const hasOutage = warnings.some(({ weight }) => weight === "outage");
  const [color, title, pastTitle] = FLEET_STATES[state] ?? FLEET_STATES.unknown;
  setTitle(
    [hasOutage ? "bad" : color, fleet.isPast ? pastTitle : title],
    warnings.length ? [hasOutage ? "bad" : "odd", `${pluralize(warnings.length, "warning", "warnings")}.`] : undefined,
  );
  byId("word").dataset.state = state;
  byId("headline").replaceChildren(...withCodeSpans(headline));
  byId("causes").replaceChildren(...warnings.map(causeItem));
  byId("notes").hidden = !notes.length;
  byId("notes").querySelector("summary").textContent = pluralize(notes.length, "note", "notes");
  byId("notes")
    .querySelector("ul")
    .replaceChildren(...notes.map(causeItem));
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
