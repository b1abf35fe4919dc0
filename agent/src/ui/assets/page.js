// Follows the fleet by a stream, says how it is, and logs this browser in.
import { carry, draw } from "./flow.js";
import { forget, start, tell, tick } from "./time.js";
import { ago, count, exact, make } from "./words.js";

const SILENCE = 8000; // The agent says something every two seconds.

const by = (id) => document.getElementById(id);
let now = null; // The fleet as it is, whatever moment is shown.
let then = null; // Which one is, if not now.
let heard = 0, stream = null;

// The token stands behind the # of a link: that part is sent to nobody, and no preview of the link uses it up.
async function login() {
  const token = location.hash.slice(1);
  if (!token) return;
  history.replaceState(null, "", "/");
  const answer = await fetch("/login", { method: "POST", body: token });
  if (!answer.ok) by("refused").textContent = await answer.text();
}

function follow() {
  stream?.close();
  stream = new EventSource("/stream");
  const on = (name, take) => stream.addEventListener(name, (event) => { heard = Date.now(); take(JSON.parse(event.data)); });
  on("fleet", (fleet) => { now = fleet; if (then === null) show(fleet); });
  on("traffic", (traffic) => { tick(traffic.now); if (then === null) carry(traffic); alive(); });
  on("past", ({ events, since, all }) => { if (all) forget(); tell(events, since); });
  stream.addEventListener("error", ask);
}

// A stream that was refused does not say why.
async function ask() {
  alive();
  if (stream.readyState !== EventSource.CLOSED) return;
  const answer = await fetch("/who").catch(() => null);
  const stranger = answer?.status === 401;
  by("login").hidden = !stranger;
  for (const id of ["wrong", "flow", "time"]) by(id).hidden = stranger || (id === "time" && !now);
  if (stranger) { say("", "Not logged in.", ""); by("seen").textContent = ""; }
  setTimeout(follow, stranger ? 30000 : 2000);
}

function say(look, first, second, after = look) {
  const words = `${first} ${second}`.trim(), word = by("word");
  if (word.textContent !== words) word.replaceChildren(make("span", { class: look }, first), " ", make("b", { class: after }, second));
  document.title = `${now?.fleet ?? "lvsmesh"}: ${words}`;
  by("icon").href = `/${after || look || "unknown"}.svg`;
}

function alive() {
  const silent = now !== null && Date.now() - heard > SILENCE;
  if (silent === document.body.classList.contains("silent")) return;
  document.body.classList.toggle("silent", silent);
  if (silent) say("", `No data from ${now.node} since ${exact(heard, Date.now())}.`, "Reconnecting.");
  else if (then === null) show(now);
}

function show(fleet) {
  document.body.classList.remove("waiting");
  by("login").hidden = true;
  by("flow").hidden = by("wrong").hidden = false;
  by("fleet").textContent = fleet.fleet;
  const past = then !== null, wrong = fleet.concerns.filter(({ weight }) => weight !== "note");
  const outage = wrong.some(({ weight }) => weight === "outage");
  const [dark, unknown] = ["down", "unknown"].map((word) => fleet.services.filter(({ verdict }) => verdict === word).length);
  const groups = fleet.vips.filter(({ failing }) => failing).length;
  const sorry = fleet.services.some(({ stands_in }) => stands_in);
  const nobody = fleet.vips.length > 0 && fleet.vips.every(({ holder, routes }) => !holder && !routes);
  const first = !fleet.vips.length && !fleet.services.length ? "No services yet." : nobody || (dark > 0 && !sorry && dark === fleet.services.length) ? (past ? "All services were down." : "All services are down.")
    : dark ? `${dark} of ${count(fleet.services.length, "service", "services")} ${past ? "was" : "is"} down.`
    : unknown ? `${unknown} of ${count(fleet.services.length, "service", "services")} may be down.`
    : groups ? `${groups} of ${count(fleet.vips.length, "VIP group", "VIP groups")} may be down.`
    : past ? "Was serving." : "Serving.";
  const second = wrong.length ? `${count(wrong.length, "warning", "warnings")}.` : "No warnings.";
  say(outage || unknown || groups ? "bad" : "good", first, second, outage ? "bad" : wrong.length ? "odd" : "");
  const { number, author, at, message } = fleet.revision;
  by("seen").textContent = number ? `Revision ${number} by ${author}, ${ago(at, fleet.now)}${message ? `: ${message}` : ""} · seen by ${fleet.node}` : `Seen by ${fleet.node}`;
  by("concerns").replaceChildren(...wrong.map(({ weight, what, command }) => make("li", { class: weight }, make("span", {}, what), command ? make("code", {}, command) : "")));
  const notes = fleet.concerns.filter(({ weight }) => weight === "note");
  by("notes").hidden = !notes.length;
  by("notes").querySelector("summary").textContent = `${count(notes.length, "thing", "things")} good to know`;
  by("notes").querySelector("ul").replaceChildren(...notes.map(({ what, command }) => make("li", {}, `${what} `, make("code", {}, command))));
  draw(fleet);
}

start(async (at) => {
  then = at;
  document.body.classList.toggle("past", at !== null);
  by("then").hidden = at === null;
  if (at === null) return show(now);
  by("then-when").textContent = `This was the fleet at ${exact(at, now.now)}. Traffic history is not kept.`;
  const answer = await fetch(`/then?at=${Math.round(at)}`);
  // Somebody who drags has moved on meanwhile.
  if (then !== at || !answer.ok) return;
  carry(null);
  show(await answer.json());
});
setInterval(alive, 1000);
await login();
follow();
