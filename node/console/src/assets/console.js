// Updates the elements with `data-live`, draws rates, and tells when the page is out of date. Pages work without it.
"use strict";

const HISTORY_MS = 5 * 60 * 1000;
// Counters move in batches, so a rate is the mean of a few seconds.
const SMOOTHING_MS = 5000;
// Longer than the console waits for its node.
const TIMEOUT_MS = 15000;
const intervalMs = 1000 * document.body.dataset.refresh;
const histories = new Map();
let updated = Date.now();

// Changes only what differs, so that the focus, a selection and open details stay.
function patch(node, wanted) {
  if (node.nodeName !== wanted.nodeName) return node.replaceWith(wanted);
  if (node.nodeType !== Node.ELEMENT_NODE) {
    if (node.nodeValue !== wanted.nodeValue) node.nodeValue = wanted.nodeValue;
    return;
  }
  for (const name of new Set([...node.getAttributeNames(), ...wanted.getAttributeNames()])) {
    const value = wanted.getAttribute(name);
    if (name === "open" || value === node.getAttribute(name)) continue;
    if (value === null) node.removeAttribute(name);
    else node.setAttribute(name, value);
  }
  const children = [...node.childNodes];
  const wantedChildren = [...wanted.childNodes];
  children.slice(wantedChildren.length).forEach((child) => child.remove());
  wantedChildren.forEach((child, index) => (children[index] ? patch(children[index], child) : node.append(child)));
}

function svg(name, attributes) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) element.setAttribute(key, value);
  return element;
}

function drawRate(element) {
  const time = Date.now();
  const count = Number(element.dataset.count);
  const history = (histories.get(element.dataset.rate) ?? []).filter((it) => it.time > time - HISTORY_MS);
  const earlier = history.findLast((it) => it.time <= time - SMOOTHING_MS) ?? history[0];
  // A counter begins again when a node restarts.
  const rate = earlier && Math.max(0, (1000 * (count - earlier.count)) / (time - earlier.time));
  history.push({ time, count, rate });
  histories.set(element.dataset.rate, history);
  if (rate === undefined) return;

  const rates = history.filter((it) => it.rate !== undefined);
  const highest = 1.3 * Math.max(1, ...rates.map((it) => it.rate));
  const span = Math.max(1, time - rates[0].time);
  const points = rates.map((it) => `${(72 * (it.time - rates[0].time)) / span},${15 - (14 * it.rate) / highest}`);
  const chart = svg("svg", { width: 72, height: 16, "aria-hidden": true });
  chart.append(svg("polyline", { points: points.join(" ") }));
  element.replaceChildren(`${rate.toLocaleString("en", { maximumFractionDigits: rate < 10 ? 1 : 0 })}/s`, chart);
}

function drawRates() {
  document.querySelectorAll("[data-rate]").forEach(drawRate);
}

async function update() {
  const reply = await fetch(location.href, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  const page = new DOMParser().parseFromString(await reply.text(), "text/html");
  if (!reply.ok) throw new Error(reply.statusText, { cause: page.getElementById("error")?.textContent });
  const wanted = page.querySelectorAll("[data-live]");
  document.querySelectorAll("[data-live]").forEach((element, index) => patch(element, wanted[index]));
  drawRates();
  updated = Date.now();
}

async function refresh() {
  const banner = document.getElementById("banner");
  if (!document.hidden) {
    try {
      await update();
      banner.hidden = true;
    } catch (error) {
      const seconds = Math.round((Date.now() - updated) / 1000);
      const age = seconds < 120 ? `${seconds} s` : `${Math.round(seconds / 60)} min`;
      banner.textContent = `This page is ${age} old: ${error.cause ?? "the node does not answer"}`;
      banner.hidden = false;
    }
  }
  setTimeout(refresh, intervalMs);
}

document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.ctrlKey || event.metaKey || event.target.matches("input")) return;
  event.preventDefault();
  document.getElementById("search").focus();
});

if (intervalMs) {
  drawRates();
  setTimeout(refresh, intervalMs);
}
