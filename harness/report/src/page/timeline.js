// The timeline of the HTML report: one key's operations, the faults and the log lines, as lanes on
// one axis and as a list. `report/timeline/` selects the data. All of its text is foreign, so it is
// only ever inserted as text. `#anomaly-3` selects the third anomaly.

/**
 * @typedef {object} Operation
 * @property {number} position
 * @property {number} client
 * @property {number} from
 * @property {number | null} to
 * @property {"ok" | "fail" | "info"} outcome
 * @property {boolean} isWrite
 * @property {string} label
 * @property {string} [node]
 * @property {string} [servedBy]
 * @property {string} [error]
 * @property {[number, number][]} [returned] The ranges of the anomalies whose items it returned.
 *
 * @typedef {object} Anomaly
 * @property {string} title
 * @property {string} key
 * @property {string} text
 * @property {number} from
 * @property {number} to
 * @property {boolean} isOfItem
 * @property {number[]} operations
 * @property {number[] | null} legalOrder
 *
 * @typedef {object} Fault
 * @property {string} label
 * @property {string} style
 * @property {number} from
 * @property {number | null} to
 * @property {string[]} nodes
 * @property {[string, string][]} links
 * @property {boolean} isCut
 *
 * @typedef {{name: string, operations: Operation[], operationCount: number}} Key
 * @typedef {{name: string, node: string, lines: [number, string][], lineCount: number}} Log
 *
 * @typedef {object} Data
 * @property {boolean} hasTimes
 * @property {[number, number]} span
 * @property {string[]} nodes
 * @property {Anomaly[]} anomalies
 * @property {Key[]} keys
 * @property {number} keyCount
 * @property {Fault[]} faults
 * @property {number} faultCount
 * @property {{files: Log[], untimed: string[], unreadable: string[]}} logs
 *
 * @typedef {object} Item An operation, a fault or a log line, as it is drawn and listed.
 * @property {number} from
 * @property {number} to
 * @property {string} style Its CSS class.
 * @property {Map<string, string>} labels The text of its bar in each of its lanes.
 * @property {string} who
 * @property {string} text
 * @property {Operation} [operation]
 */

/** The least width of the lanes' names, and the heights of the axis and of a lane, in pixels. */
const MIN_NAMES = 72;
const AXIS = 20;
const LANE = 22;
/** The approximate width of one character of a label, and of a name, which may be all digits. */
const CHARACTER = 6.2;
const DIGIT = 7;
/** The most lanes each of clients, of nodes and of links, and the most rows of a list. */
const MAX_LANES = 40;
const MAX_ROWS = 500;
/** The shortest drag that zooms, in pixels. A shorter one is a click. */
const MIN_DRAG = 6;
/** The lane of the faults that belong to no node. */
const CLUSTER = "cluster";
const OUTCOMES = { ok: "ok", fail: "failed", info: "outcome unknown" };

const byId = (/** @type {string} */ id) => /** @type {HTMLElement} */ (document.getElementById(id));
const field = (/** @type {string} */ id) => /** @type {HTMLInputElement} */ (byId(id));
const count = (/** @type {number} */ number) => number.toLocaleString("en");
const byName = new Intl.Collator("en", { numeric: true }).compare;

/** @type {Data} */
const data = JSON.parse(byId("timeline-data").textContent);
const allNodes = new Set(data.nodes);
const chart = byId("lanes");
/** The shortest period that can be viewed. */
const MIN_SPAN = data.hasTimes ? 100_000 : 4;
const whole = wholeRun();

/** The period in view. */
let view = whole;
/** The widths of the chart and of its lanes' names when it was drawn, in pixels. */
let chartWidth = 0;
let namesWidth = 0;
/** The number of the selected anomaly, or -1. */
let selected = -1;
/** The items that pass the filters, in the order of their beginnings. @type {Item[]} */
let items = [];
/** The item whose bar was clicked last. @type {Item | undefined} */
let clicked;
/** The item of each bar that is drawn. @type {WeakMap<EventTarget, Item>} */
const itemOfBar = new WeakMap();

// Elements and times

/** @param {string} tag @param {string} className @param {(string | Node)[]} children */
function html(tag, className, ...children) {
  const element = document.createElement(tag);
  element.className = className;
  element.append(...children);
  return element;
}

/** @param {string} tag @param {Record<string, string | number>} attributes */
function svg(tag, attributes, text = "") {
  const element = document.createElementNS(chart.namespaceURI, tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, String(value));
  element.textContent = text;
  return element;
}

/** Fills a filter with an option for all values, and one for each. */
function fillOptions(/** @type {string} */ id, /** @type {string[]} */ values) {
  byId(id).replaceChildren(new Option("all", ""), ...values.map(value => new Option(value, value)));
}

function formatTime(/** @type {number} */ time, digits = 3) {
  return data.hasTimes ? `${(time / 1e9).toFixed(digits)} s` : `event ${time}`;
}

/** Returns the period from the first event of any kind to the last. */
function wholeRun() {
  const faultTimes = data.faults.flatMap(fault => [fault.from, fault.to ?? fault.from]);
  const logTimes = data.logs.files.flatMap(log => log.lines.slice(-1)).map(([time]) => time);
  const times = [...data.span, ...faultTimes, ...logTimes];
  const from = Math.min(...times);
  const length = Math.max(Math.max(...times) - from, MIN_SPAN);
  return { from: from - length / 100, to: from + length * 1.01 };
}

// Items

const currentKey = () => data.keys.at(Number(field("key").value));

/** @param {Operation} operation @returns {Item} */
function operationItem(operation) {
  const { client, from, to, outcome, label, node, servedBy, error, returned } = operation;
  const anomaly = data.anomalies[selected];
  let style = { ok: operation.isWrite ? "ok" : "read", fail: "failed", info: "unknown" }[outcome];
  let text = `${label}: ${OUTCOMES[outcome]}${error ? ` (${error})` : ""}`;

  if (returned && anomaly?.isOfItem) {
    const hasItem = returned.some(([first, last]) => first <= selected && selected <= last);
    text += hasItem ? ", with the item" : ", without the item";
    if (!hasItem && from > anomaly.from) style = "lacks";
  }
  if (anomaly?.operations.includes(operation.position)) style = "anomaly";
  if (node) text += `, sent to ${node}`;
  if (servedBy) text += `, served by ${servedBy}`;
  text += to === null ? ", never completed" : `, until ${formatTime(to)}`;

  const who = `client ${client}`;
  const labels = new Map([[who, label]]);
  return { from, to: to ?? whole.to, style, labels, who, text, operation };
}

/** @param {Fault} fault @param {string} node The filter. @returns {Item} */
function faultItem({ label, style, from, to, nodes, links, isCut }, node) {
  const labels = new Map(nodes.map(name => [name, label]));
  const directions = new Set(links.map(link => link.join("→")));
  const names = new Set();
  for (const [sender, receiver] of links) {
    const lane = [sender, receiver].sort(byName).join("↔");
    const name = directions.has(`${receiver}→${sender}`) ? lane : `${sender}→${receiver}`;
    names.add(name);
    if (node && sender !== node && receiver !== node) continue;
    const oneWay = isCut ? `${name} dropped` : name;
    labels.set(lane, name === lane ? label : `${oneWay}: ${label}`);
  }
  if (!labels.size) labels.set(CLUSTER, label);

  let text = `${label}, until ${to === null ? "the end" : formatTime(to)}`;
  if (names.size) text += `; links: ${[...names].join(", ")}`;
  return { from, to: to ?? whole.to, style, labels, who: "nemesis", text };
}

/** @param {Log} log @returns {Item[]} */
function logItems({ name, node, lines }) {
  const labels = new Map([[node, ""]]);
  return lines.map(([from, text]) => ({ from, to: from, style: "log", labels, who: name, text }));
}

/** Collects the items that pass the filters by key, client and node, and shows them. */
function applyFilters() {
  const client = field("client").value;
  const node = field("node").value;
  const operations = (currentKey()?.operations ?? [])
    .filter(operation => !client || String(operation.client) === client)
    .filter(operation => !node || operation.node === node || operation.servedBy === node);
  const faults = data.faults.filter(fault => {
    const affected = [...fault.nodes, ...fault.links.flat()];
    return !node || !affected.length || affected.includes(node);
  });
  const logs = data.logs.files.filter(log => !node || log.node === node);

  items = [
    ...faults.map(fault => faultItem(fault, node)),
    ...operations.map(operationItem),
    ...logs.flatMap(logItems),
  ].sort((one, other) => one.from - other.from);
  clicked = undefined;
  showView();
}

// The lanes

const isInView = (/** @type {{from: number, to: number}} */ { from, to }) =>
  from <= view.to && to >= view.from;

/** Returns the horizontal position of a time, or the nearer edge if it is out of view. */
function xOf(/** @type {number} */ time) {
  const share = Math.min(Math.max((time - view.from) / (view.to - view.from), 0), 1);
  return namesWidth + share * (chartWidth - namesWidth - 3);
}

/** Returns the names of the lanes from top to bottom, and the number of those that do not fit. */
function laneNames(/** @type {Item[]} */ visible) {
  const node = field("node").value;
  const nodes = node ? [node] : data.nodes;
  const clients = new Set();
  const busyNodes = new Set();
  const others = new Set();
  for (const item of visible) {
    for (const lane of item.labels.keys()) {
      if (item.operation) clients.add(lane);
      else if (!allNodes.has(lane)) others.add(lane);
      else if (!node) busyNodes.add(lane);
    }
  }

  // The clients of the selected anomaly are never left out.
  const ofAnomaly = visible.filter(item => item.style === "anomaly").map(item => item.who);
  const first = (/** @type {Iterable<string>} */ lanes) =>
    [...new Set(lanes)].slice(0, MAX_LANES).sort(byName);
  const names = [[...ofAnomaly, ...clients], [...busyNodes, ...nodes], others].flatMap(first);
  return { names, omitted: clients.size + nodes.length + others.size - names.length };
}

/** Returns the grid lines and their times. */
function axis(/** @type {number} */ height) {
  const least = Math.max((view.to - view.from) * 90 / (chartWidth - namesWidth), 1);
  const power = 10 ** Math.floor(Math.log10(least));
  const step = power * ([1, 2, 5].find(factor => factor * power >= least) ?? 10);
  const digits = Math.max(0, 9 - Math.floor(Math.log10(step)));
  const elements = [];
  const first = Math.ceil(view.from / step) * step;
  for (let offset = 0; offset <= view.to - first; offset += step) {
    const x = xOf(first + offset);
    const label = formatTime(first + offset, digits);
    const anchor = x > chartWidth - 30 ? "end" : "middle";
    elements.push(svg("line", { x1: x, x2: x, y1: AXIS - 4, y2: height }));
    elements.push(svg("text", { x, y: 11, "text-anchor": anchor }, label));
  }
  return elements;
}

/** Returns the bars of the items. Of those that would cover the same pixels, one is drawn. */
function bars(/** @type {Item[]} */ visible, /** @type {Map<string, number>} */ tops) {
  const drawn = new Set();
  /** Where the last label of each lane ends. The bars of faults may overlap, but not those. */
  const labelEnds = new Map();
  /** @type {Element[]} */
  const below = [];
  /** @type {Element[]} */
  const above = [];
  const texts = [];
  for (const item of visible) {
    const x = Math.round(xOf(item.from));
    const width = Math.max(Math.round(xOf(item.to)) - x, item.style === "log" ? 2 : 3);
    for (const [lane, label] of item.labels) {
      const top = tops.get(lane);
      const pixels = `${top} ${x} ${width} ${item.style}`;
      if (top === undefined || drawn.has(pixels)) continue;
      drawn.add(pixels);

      const isLog = item.style === "log";
      const shape = isLog ? { y: top + 16, height: 6 } : { y: top + 3, height: LANE - 6 };
      const bar = svg("rect", { class: item.style, x, width, ...shape });
      bar.append(svg("title", {}, `${formatTime(item.from)} ${item.who}: ${item.text}`));
      itemOfBar.set(bar, item);
      const layer = isLog || item.style === "anomaly" ? above : below;
      layer.push(bar);
      const start = Math.max(x + 4, labelEnds.get(lane) ?? 0);
      const room = Math.floor((x + width - 2 - start) / CHARACTER);
      if (label && room >= Math.min(label.length, 8)) {
        const text = label.length > room ? `${label.slice(0, room - 1)}…` : label;
        texts.push(svg("text", { class: "label", x: start, y: top + 15 }, text));
        labelEnds.set(lane, start + (text.length + 2) * CHARACTER);
      }
    }
  }
  return [...below, ...above, ...texts];
}

/** Returns a line through the instants at which the legal order's operations take effect. */
function linearization(/** @type {Map<string, number>} */ tops) {
  const points = [];
  let time = -Infinity;
  for (const { client, from } of legalOrder()) {
    // An operation can take effect as soon as it is invoked and its predecessor has.
    time = Math.max(time, from);
    const top = tops.get(`client ${client}`);
    if (top !== undefined && isInView({ from: time, to: time })) {
      points.push([xOf(time), top + LANE / 2]);
    }
  }
  const dots = points.map(([cx, cy]) => svg("circle", { cx, cy, r: 2.5 }));
  return [svg("polyline", { class: "order", points: points.join(" ") }), ...dots];
}

/** Draws the lanes, and returns the number of those that do not fit. */
function showLanes(/** @type {Item[]} */ visible) {
  chartWidth = Math.max(chart.clientWidth, 3 * MIN_NAMES);
  const { names, omitted } = laneNames(visible);
  const longest = Math.max(...names.map(name => name.length));
  const room = Math.min(longest, Math.floor(chartWidth / 3 / DIGIT));
  namesWidth = Math.max(room * DIGIT + 6, MIN_NAMES);
  const tops = new Map(names.map((name, index) => [name, AXIS + index * LANE]));
  const height = AXIS + names.length * LANE;
  const frames = [...tops].flatMap(([name, top]) => {
    const ends = `${name.slice(0, room / 2 - 1)}…${name.slice(-room / 2)}`;
    const short = name.length > room ? ends : name;
    const text = svg("text", { class: "name", x: namesWidth - 6, y: top + 15 }, short);
    text.append(svg("title", {}, name));
    return [svg("line", { x2: "100%", y1: top + LANE, y2: top + LANE }), text];
  });

  const group = svg("g", {});
  for (const bar of bars(visible, tops)) group.append(bar);
  chart.setAttribute("height", String(height + 1));
  chart.replaceChildren(...axis(height), ...frames, group, ...linearization(tops));
  return omitted;
}

// The lists

/** @param {Item} item */
function row(item) {
  const element = html("li", item.style,
    html("time", "", formatTime(item.from)), html("b", "", item.who), html("span", "", item.text));
  element.classList.toggle("clicked", item === clicked);
  return element;
}

/** Lists the items around the one that was clicked, or else around the selected anomaly. */
function showEvents(/** @type {Item[]} */ visible) {
  const search = field("search").value.toLowerCase();
  const withOperations = field("with-operations").checked;
  const listed = visible.filter(item => item === clicked || (withOperations || !item.operation)
    && `${item.who} ${item.text}`.toLowerCase().includes(search));
  const centre = listed.findIndex(item => clicked ? item === clicked : item.style === "anomaly");
  const start = Math.max(Math.min(centre - MAX_ROWS / 4, listed.length - MAX_ROWS), 0);
  const shown = listed.slice(start, start + MAX_ROWS);

  const list = byId("events");
  const rows = shown.map(row);
  list.replaceChildren(...rows);
  list.scrollTop = centre >= 0 ? rows[centre - start].offsetTop - list.clientHeight / 3 : 0;
  let note = listed.length ? "" : "Nothing in view passes the filters.";
  if (shown.length < listed.length) {
    note = `These are ${count(shown.length)} of ${count(listed.length)} events; zoom in or filter.`;
  }
  byId("more-events").textContent = note;
}

/** Returns the embedded operations of the selected anomaly's legal order. */
function legalOrder() {
  const positions = data.anomalies[selected]?.legalOrder;
  if (!positions) return [];
  const operations = new Map(currentKey()?.operations.map(it => [it.position, it]));
  return positions.flatMap(position => operations.get(position) ?? []);
}

/** Lists the end of the legal order, and the operation that cannot follow it. */
function showOrder() {
  const anomaly = data.anomalies[selected];
  byId("order").hidden = !anomaly?.legalOrder;
  if (!anomaly?.legalOrder) return;

  const order = legalOrder().slice(-MAX_ROWS);
  const rows = order.map(operation => row(operationItem(operation)));
  const omitted = anomaly.legalOrder.length - order.length;
  if (omitted) rows.unshift(html("li", "note", `${count(omitted)} operations are left out.`));
  rows.push(html("li", "verdict", order.length ? "This cannot follow:" : "This cannot be first:"));
  const culprit = currentKey()?.operations.find(it => anomaly.operations.includes(it.position));
  if (culprit) rows.push(row(operationItem(culprit)));

  const list = byId("order-list");
  list.replaceChildren(...rows);
  list.scrollTop = list.scrollHeight;
}

/** Says what the page does not embed or draw. */
function showOmissions(/** @type {number} */ lanes) {
  const key = currentKey();
  const { files, untimed, unreadable } = data.logs;
  /** @type {[number, number, string][]} */
  const shares = [
    [data.keys.length, data.keyCount, "keys"],
    [key?.operations.length ?? 0, key?.operationCount ?? 0, "operations on this key"],
    [data.faults.length, data.faultCount, "faults"],
  ];
  for (const log of files) shares.push([log.lines.length, log.lineCount, `lines of ${log.name}`]);
  const partial = shares.filter(([part, all]) => part < all)
    .map(([part, all, what]) => `${count(part)} of ${count(all)} ${what}`);

  const notes = [];
  const rule = data.anomalies.length ? "those nearest to an anomaly" : "the earliest";
  if (partial.length) notes.push(`This page has only ${partial.join(", ")}: ${rule}.`);
  if (lanes) notes.push(`${count(lanes)} more lanes do not fit; zoom in or filter.`);
  if (!files.length) notes.push("There are no log lines with times for this history.");
  if (untimed.length) notes.push(`These logs have no times: ${untimed.join(", ")}.`);
  if (unreadable.length) notes.push(`These files cannot be read: ${unreadable.join(", ")}.`);
  byId("omitted").textContent = notes.join(" ");
}

function showView() {
  const visible = items.filter(isInView);
  showOmissions(showLanes(visible));
  showEvents(visible);
}

// Navigation

/** Sets the period in view, as far as it is within the run. */
function setView(/** @type {number} */ from, /** @type {number} */ to) {
  const length = Math.min(Math.max(to - from, MIN_SPAN), whole.to - whole.from);
  const start = Math.min(Math.max((from + to - length) / 2, whole.from), whole.to - length);
  view = { from: start, to: start + length };
}

/** Moves both ends of the view by these multiples of its length. */
function moveView(/** @type {number} */ start, /** @type {number} */ end) {
  const length = view.to - view.from;
  setView(view.from + start * length, view.to + end * length);
  showView();
}

/** Halves the view around the anomaly in it, or around its beginning if not all of it fits. */
function zoomIn() {
  const marked = items.filter(item => item.style === "anomaly" && isInView(item));
  const from = Math.max(marked.at(0)?.from ?? view.from, view.from);
  const to = Math.min(marked.at(-1)?.to ?? view.to, view.to);
  const half = (view.to - view.from) / 4;
  const centre = Math.min((from + to) / 2, marked.length ? from + 0.9 * half : Infinity);
  setView(centre - half, centre + half);
  showView();
}

/** Returns the period that explains an anomaly. */
function periodOf(/** @type {Anomaly} */ { from, to, legalOrder: positions }) {
  if (positions) {
    // The last two writes and the next read show which value the register has lost, and to what.
    const writes = legalOrder().filter(it => it.isWrite && it.outcome !== "fail").slice(-2);
    const read = currentKey()?.operations
      .find(it => !it.isWrite && it.outcome === "ok" && it.from > to);
    return { from: Math.min(from, ...writes.map(write => write.from)), to: read?.to ?? to };
  }
  const active = data.faults.filter(fault => fault.from <= from && from <= (fault.to ?? Infinity));
  return {
    from: Math.min(from, ...active.map(fault => fault.from)),
    to: Math.max(to, ...active.map(fault => fault.to ?? to)),
  };
}

/** Shows the key with this index, and the anomaly with this number unless that is -1. */
function select(/** @type {number} */ keyIndex, /** @type {number} */ number) {
  selected = number;
  field("key").value = String(keyIndex);
  const clients = new Set(currentKey()?.operations.map(operation => String(operation.client)));
  fillOptions("client", [...clients].sort(byName));

  const anomaly = data.anomalies[number];
  byId("selected").hidden = !anomaly;
  if (anomaly) {
    const title = html("b", "", `${anomaly.title}: `);
    byId("selected").replaceChildren(title, anomaly.text);
    field("node").value = "";
    field("search").value = "";
    field("with-operations").checked = true;
    const { from, to } = periodOf(anomaly);
    setView(from - (to - from) / 8, to + (to - from) / 8);
  }
  showOrder();
  applyFilters();
}

function selectAnomaly(/** @type {number} */ number) {
  select(data.keys.findIndex(key => key.name === data.anomalies[number].key), number);
}

const anomalyOf = (/** @type {string} */ fragment) =>
  Number(/^#anomaly-(\d+)$/.exec(fragment)?.[1]) - 1;

/** Goes to the anomaly that a fragment such as `#anomaly-3` names, if there is one. */
function followLink(/** @type {string} */ fragment) {
  const number = anomalyOf(fragment);
  if (!data.anomalies[number]) return;
  selectAnomaly(number);
  byId("timeline").scrollIntoView();
}

/** Follows a drag across the lanes, and zooms to it. A click finds its bar in the list. */
function beginDrag(/** @type {PointerEvent} */ down) {
  if (down.button !== 0) return;
  const left = chart.getBoundingClientRect().left;
  const ends = (/** @type {PointerEvent} */ event) =>
    [down.clientX - left, event.clientX - left].sort((one, other) => one - other);
  const band = svg("rect", { class: "band", height: "100%" });
  chart.append(band);

  const drag = new AbortController();
  const { signal } = drag;
  signal.addEventListener("abort", () => band.remove());
  addEventListener("pointercancel", () => drag.abort(), { signal });
  addEventListener("pointermove", event => {
    const [start, end] = ends(event);
    band.setAttribute("x", String(start));
    band.setAttribute("width", String(end - start));
  }, { signal });
  addEventListener("pointerup", event => {
    drag.abort();
    const [start, end] = ends(event);
    if (end - start >= MIN_DRAG) {
      const [from, to] = [start, end].map(x => (x - namesWidth) / (xOf(view.to) - namesWidth));
      moveView(Math.max(from, 0), Math.min(to, 1) - 1);
    } else {
      clicked = itemOfBar.get(down.target ?? chart);
      showEvents(items.filter(isInView));
      if (clicked) byId("events").scrollIntoView({ block: "nearest" });
    }
  }, { signal });
}

byId("needs-script").hidden = true;
byId("viewer").hidden = false;
const anomalousKeys = new Set(data.anomalies.map(anomaly => anomaly.key));
data.keys.sort((one, other) => byName(one.name, other.name)).forEach(({ name }, index) => {
  const mark = anomalousKeys.has(name) ? " (anomaly)" : "";
  byId("key").append(new Option((name || "other") + mark, `${index}`));
});
byId("keys").hidden = data.keys.every(key => !key.name);
fillOptions("node", [...data.nodes].sort(byName));

byId("key").addEventListener("change", () => select(Number(field("key").value), -1));
byId("client").addEventListener("change", applyFilters);
byId("node").addEventListener("change", applyFilters);
byId("search").addEventListener("input", showView);
byId("with-operations").addEventListener("change", showView);
byId("earlier").addEventListener("click", () => moveView(-0.5, -0.5));
byId("later").addEventListener("click", () => moveView(0.5, 0.5));
byId("zoom-in").addEventListener("click", zoomIn);
byId("zoom-out").addEventListener("click", () => moveView(-0.5, 0.5));
byId("whole").addEventListener("click", () => {
  view = whole;
  showView();
});
chart.addEventListener("pointerdown", beginDrag);
addEventListener("resize", () => showLanes(items.filter(isInView)));
addEventListener("hashchange", () => followLink(location.hash));
// A link to the current fragment causes no `hashchange`.
addEventListener("click", ({ target }) => {
  if (target instanceof HTMLAnchorElement && target.hash === location.hash) followLink(target.hash);
});

// The first link is that of the first story, if there is one.
const firstLink = document.querySelector('a[href^="#anomaly-"]')?.getAttribute("href");
if (firstLink) selectAnomaly(anomalyOf(firstLink));
else select(0, -1);
followLink(location.hash);
