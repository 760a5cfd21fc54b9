// The console's script. It polls /v1/status and /v1/copies of the node that served the page, and
// /dev/state if that was `cartwheel dev`. `?bucket=carts&key=ann` opens the page with a lookup.
"use strict";

const POLL_MS = 1000;
/** The timeout of a poll. A node waits 2 s for each of the others. */
const POLL_TIMEOUT_MS = 6000;
/** The timeout of a change, which may have to restart nodes. */
const CHANGE_TIMEOUT_MS = 30_000;
/** The age at which data is marked as stale, even if its request has not failed yet. */
const STALE_MS = 5000;
const COLOURS = ["#4263eb", "#e67700", "#2f9e44", "#c2255c", "#0c8599", "#9c36b5", "#846358",
  "#5c940d", "#c92a2a", "#364fc7"];
/** The most partitions that are drawn with gaps between them, and with their owners' names. */
const MAX_SEPARATED = 128;
const MAX_LABELLED = 32;
/** The most owners of a partition that are drawn. */
const MAX_BANDS = 5;
/** The lengths of the charts' time axis in seconds. It grows with the history, up to the last. */
const SPANS = [60, 120, 300];
/** The fewest nodes with which both sides of a split have a write quorum. */
const MIN_STORY_NODES = 4;
const NO_ANSWER = "The cluster does not answer; retrying.";
const FAULTS = {
  kill: { button: "Kill", state: "killed" },
  pause: { button: "Pause", state: "paused" },
  "cut-off": { button: "Cut off", state: "cut off" },
};

/** The last response of /v1/status. */
let cluster = null;
/** When /v1/status and /dev/state were answered; see `noteAnswer`. */
const clusterAge = {};
const devAge = {};
/** Aborts the polls that are in flight. */
let polls = new AbortController();
/** The fault of each node of `cartwheel dev`, by name. */
let faults = {};
/** The two sides of the split of `cartwheel dev`, as lists of names, or null if there is none. */
let split = null;
/** The key that is looked up; see `watch`. */
let lookup = null;
/** The cart of the story. `diverged` has the clocks of both sides, once they were concurrent. */
const story = { ...watch("carts", "ann"), diverged: null };
/** What outlives a reload, or null if the browser forbids that. */
const storage = openStorage();
/** The history of the charts, oldest first. */
const samples = [];
/** The ids of failed additions that may have taken effect, by their cart and product. */
const unconfirmedIds = new Map();
/** The time of the last response by the server's clock. An addition's id must be close to it. */
let serverMs = Date.now();

// Elements. Names and values come from the cluster, so they are only ever inserted as text.

const byId = id => document.getElementById(id);
const html = (tag, ...rest) => fill(document.createElement(tag), ...rest);
const svg = (tag, ...rest) =>
  fill(document.createElementNS("http://www.w3.org/2000/svg", tag), ...rest);

function fill(element, attributes = {}, ...children) {
  Object.entries(attributes).forEach(([name, value]) => element.setAttribute(name, value));
  element.append(...children);
  return element;
}

/** Replaces an element's children unless they are unchanged, which keeps focus and selection. */
function show(parent, ...children) {
  const isSame = children.length === parent.childNodes.length
    && children.every((child, index) => child.isEqualNode(parent.childNodes[index]));
  if (!isSame) parent.replaceChildren(...children);
}

const count = number => number.toLocaleString("en");
const sum = numbers => numbers.reduce((total, number) => total + number, 0);
const size = bytes => bytes >= 2 ** 30
  ? `${(bytes / 2 ** 30).toFixed(1)} GiB` : `${(bytes / 2 ** 20).toFixed(1)} MiB`;
const heading = ([text, type = ""]) => html("th", { scope: "col", class: type }, text);

function isDown(name) {
  const node = cluster?.nodes.find(node => node.name === name);
  return isStopped(name) || Boolean(node?.why);
}

/** Returns whether `cartwheel dev` has killed or paused a node. One that is cut off still runs. */
const isStopped = name => ["kill", "pause"].includes(faults[name]);
const cutOffNodes = () => Object.keys(faults).filter(name => faults[name] === "cut-off");

/** Returns those of these nodes that have no fault, with the ones that last answered first. */
function gateways(names = Object.keys(faults)) {
  return names.filter(name => !faults[name]).sort((a, b) => isDown(a) - isDown(b));
}

/** Returns the nodes that `cartwheel dev` did not start, and whose links it cannot cut. */
function foreignNodes() {
  const names = cluster?.nodes.map(node => node.name) ?? [];
  return names.filter(name => !Object.hasOwn(faults, name));
}

function ownColour(name) {
  const index = cluster?.nodes.findIndex(node => node.name === name) ?? -1;
  return index < 0 ? "var(--soft)" : COLOURS[index % COLOURS.length];
}

const colourOf = name => isDown(name) ? "var(--down)" : ownColour(name);

function nameCell(name) {
  const swatch = html("span", { class: "swatch", style: `background: ${colourOf(name)}` });
  return html("td", { class: "name" }, swatch, name);
}

// Stale data

/** Notes whether the latest request for some data succeeded. */
function noteAnswer(age, isAnswered) {
  age.hasFailed = !isAnswered;
  if (isAnswered) age.answeredAt = Date.now();
}

const isStale = age => age.hasFailed || Date.now() - age.answeredAt > STALE_MS;

/** Marks the sections whose data is out of date, and says so in place of the verdict. */
function showStaleness() {
  const sections = { "nodes-section": clusterAge, "ring-section": clusterAge, charts: clusterAge,
    "key-section": lookup?.found ? lookup : {}, story, shopper: devAge };
  for (const [id, age] of Object.entries(sections)) {
    const seconds = Math.round((Date.now() - age.answeredAt) / 1000);
    const text = age.answeredAt ? `Stale: last updated ${seconds} s ago` : "No data yet";
    if (isStale(age)) byId(id).dataset.stale = text;
    else delete byId(id).dataset.stale;
  }
  showVerdict();
}

function showVerdict() {
  let verdict = cluster?.headline ?? "Connecting…";
  // A node's own verdict calls those that it cannot reach silent.
  const cuts = [];
  const stopped = Object.keys(faults).filter(isStopped);
  if (split) cuts.push(`split: ${split.map(side => side.join(", ")).join(" cannot reach ")}`);
  if (cutOffNodes().length) cuts.push(`cut off from the others: ${cutOffNodes().join(", ")}`);
  if (cuts.length && cluster) {
    const down = cluster.nodes.map(node => node.name).filter(isDown);
    if (foreignNodes().length) cuts.push(`still reachable by all: ${foreignNodes().join(", ")}`);
    if (down.length) cuts.push(`no answer from ${down.join(", ")}`);
    verdict = cuts.join("; ");
  } else if (stopped.length) {
    const isOutdated = cluster?.nodes.some(node => isStopped(node.name) && !node.why);
    verdict = `${isOutdated ? `no answer from ${stopped.join(", ")}` : verdict}. Press Heal all.`;
  }
  if (isStale(clusterAge)) verdict = clusterAge.refusal ?? NO_ANSWER;
  const names = [...Object.keys(faults), ...foreignNodes()];
  if (names.length && names.every(name => faults[name] === "kill")) {
    verdict = "All nodes are killed. Press Heal all to restart them.";
  }
  byId("verdict").className = verdict.startsWith("healthy") ? "good" : "bad";
  show(byId("verdict"), new Text(verdict));

  // The details advise an operator. Under `cartwheel dev` the remedy is a button.
  const details = devAge.answeredAt || isStale(clusterAge) ? [] : cluster?.details ?? [];
  byId("details").hidden = !details.length;
  show(byId("details"), ...details.map(detail => html("li", {}, detail)));
}

// The ring

/** Returns the point at a fraction of a turn, clockwise from the top. */
function polar(turn, radius) {
  const angle = 2 * Math.PI * turn;
  return [radius * Math.sin(angle), -radius * Math.cos(angle)].map(value => value.toFixed(1));
}

function sector(from, to, inner, outer) {
  // Two arcs for each edge, because one cannot be a full circle.
  const arcs = (radius, sweep, end) => [(from + to) / 2, end]
    .map(turn => `A${radius} ${radius} 0 0 ${sweep} ${polar(turn, radius)}`).join("");
  return `M${polar(from, outer)}${arcs(outer, 1, to)}L${polar(to, inner)}${arcs(inner, 0, from)}Z`;
}

function showRing() {
  const { partitions, width, owners, members } = cluster.ring;
  const outer = 184;
  const bands = Math.min(width, MAX_BANDS);
  const thickness = 84 / Math.max(bands, 3);
  const inner = outer - bands * thickness;
  const paths = members.map(() => "");
  const labels = [];
  for (let partition = 0; partition < partitions; partition++) {
    for (let band = 0; band < bands; band++) {
      const owner = owners[partition * width + band];
      const edge = outer - band * thickness;
      paths[owner] +=
        sector(partition / partitions, (partition + 1) / partitions, edge - thickness, edge);
      const { name } = members[owner];
      if (partitions <= MAX_LABELLED && name.length <= 3) {
        const [x, y] = polar((partition + 0.5) / partitions, edge - thickness / 2);
        labels.push(svg("text", { x, y, class: isDown(name) ? "cell down" : "cell" }, name));
      }
    }
  }
  const stroke = partitions <= MAX_SEPARATED ? "var(--box)" : "none";
  const cells = members.map(({ name }, owner) => svg("path",
    { d: paths[owner], fill: colourOf(name), stroke, "stroke-width": 1.5 },
    svg("title", {}, name)));
  const centre = lookup?.found ? keyMarker(inner, outer) : [
    svg("text", { y: -10, class: "title" }, count(partitions)),
    svg("text", { y: 12, class: "caption soft" }, "partitions"),
  ];
  const label = `${partitions} partitions on ${members.length} nodes`;
  show(byId("ring"), svg("svg", { viewBox: "-200 -200 400 400", role: "img", "aria-label": label },
    ...cells, ...labels, ...centre));
}

/** Outlines the partition of the looked-up key, and writes its preference list into the centre. */
function keyMarker(inner, outer) {
  const { partition, copies } = lookup.found;
  const { partitions } = cluster.ring;
  const turn = (partition + 0.5) / partitions;
  const outline = sector(partition / partitions, (partition + 1) / partitions, inner, outer);
  const arrow = (tip, base) => {
    const half = 1.1 / base;
    const d = `M${polar(turn, tip)}L${polar(turn - half, base)}L${polar(turn + half, base)}Z`;
    return svg("path", { d, fill: "currentColor" });
  };
  const clip = (text, max) => text.length > max ? `${text.slice(0, max - 1)}…` : text;
  const names = isOwner => copies.filter(copy => copy.is_owner === isOwner).map(copy => copy.name);
  const caption = (y, type, text) => svg("text", { y, class: `caption ${type}` }, clip(text, 22));
  return [
    svg("path", { d: outline, class: "marker" }),
    arrow(outer + 3, outer + 15),
    arrow(inner - 3, inner - 15),
    svg("text", { y: -32, class: "title" }, clip(lookup.key, 11)),
    caption(-9, "soft", `partition ${partition} of ${partitions}`),
    caption(13, "", names(true).join(" → ")),
    caption(33, "hint", names(false).length ? `hint on ${names(false).join(", ")}` : ""),
  ];
}

// The nodes

/** Shows the nodes. Those of `cartwheel dev` come first, and need no answer from the cluster. */
function showNodes() {
  const table = byId("nodes");
  const names = [...Object.keys(faults), ...foreignNodes()];
  const rows = [
    html("tr", {}, ...[["node"], ["address", "address optional"], ["state", "state"],
      ["partitions", "number"], ["hints", "number hints"], ["disk", "number optional"],
      ["", "actions"],
    ].map(heading)),
    ...names.map(nodeRow),
  ];
  table.classList.toggle("has-buttons", Boolean(devAge.answeredAt));
  if (table.rows.length !== rows.length) return table.replaceChildren(...rows);
  // Unchanged cells stay, or a button might be replaced in the middle of a click.
  rows.forEach((row, index) => [...row.cells].forEach((cell, column) => {
    const old = table.rows[index].cells[column];
    if (old.isEqualNode(cell)) return;
    const focused = [...old.children].indexOf(document.activeElement);
    old.replaceWith(cell);
    cell.children[focused]?.focus({ preventScroll: true });
  }));
}

function nodeRow(name) {
  const node = cluster?.nodes.find(node => node.name === name);
  const owned = cluster?.ring.owners.filter(owner => cluster.ring.members[owner].name === name);
  const isKnown = node && !isStale(clusterAge);
  const answers = isKnown && !isDown(name);
  const ownState = isKnown ? (answers ? node.status : "no answer") : "unknown";
  const state = FAULTS[faults[name]]?.state ?? ownState;
  const title = node?.suspects?.length ? `suspects ${node.suspects.join(", ")}` : "";
  const address = `${node?.address ?? ""} ${node?.zone ?? ""}`;
  return html("tr", {},
    nameCell(name),
    html("td", { class: "soft optional", title: address }, address),
    html("td", { class: faults[name] || isDown(name) ? "bad" : "", title }, state),
    html("td", { class: "number" }, owned ? count(owned.length) : "–"),
    html("td", { class: answers && node.hints ? "number hint" : "number" },
      answers ? count(node.hints) : "–"),
    html("td", { class: "number optional" }, answers ? size(node.bytes) : "–"),
    html("td", { class: "actions" }, ...faultButtons(name)));
}

/** Returns a node's buttons. Each keeps its place, so a double click cannot hit another one. */
function faultButtons(name) {
  if (!Object.hasOwn(faults, name)) return [];
  const button = (action, text) => {
    // Unlike `disabled`, this attribute lets a button keep the focus.
    const isEnabled = (action === "heal") === Boolean(faults[name]);
    const attributes = { "aria-label": `${text} ${name}`, "aria-disabled": !isEnabled };
    const element = html("button", attributes, text);
    if (isEnabled) element.addEventListener("click", () => control(`/dev/faults/${name}`, action));
    return element;
  };
  const buttons = Object.entries(FAULTS).map(([action, fault]) => button(action, fault.button));
  return [...buttons, button("heal", "Heal")];
}

// The replicas of a key

/**
 * Returns a key to watch. `found` is the last response of /v1/copies, and `writers` has the node
 * and label of each actor. It also serves `noteAnswer`.
 */
function watch(bucket, key) {
  return { bucket, key, found: null, writers: new Map() };
}

function openStorage() {
  try {
    return sessionStorage;
  } catch {
    return null;
  }
}

/**
 * Labels actors by their nodes. A node's further actors get primes: n1, n1′, n1′′. Only a node
 * itself knows its earlier runs, so the labels are kept across a reload, until the key has none of
 * their actors, as in a new cluster.
 */
function learnWriters(watched) {
  // A clock lists the actors of a node from the oldest on, and the longest lacks the fewest.
  const clocks = watched.found.copies.map(copy => copy.clock ?? []);
  const entries = clocks.sort((a, b) => b.length - a.length).flat();
  const name = `writers ${watched.bucket} ${watched.key}`;
  const writers = new Map(JSON.parse(storage?.getItem(name) ?? null) ?? watched.writers);
  const isComplete = watched.found.copies.every(copy => copy.clock);
  if (isComplete && !entries.some(({ actor }) => writers.has(actor))) writers.clear();

  for (const { actor, node } of entries) {
    if (!node || writers.has(actor)) continue;
    const earlier = [...writers.values()].filter(writer => writer.node === node).length;
    writers.set(actor, { node, label: node + "′".repeat(earlier) });
  }
  storage?.setItem(name, JSON.stringify([...writers]));
  watched.writers = writers;
}

function clockElement({ writers }, clock) {
  const named = clock.map(entry => ({ label: "?", ...entry, ...writers.get(entry.actor) }));
  named.sort((a, b) => a.label.localeCompare(b.label, "en", { numeric: true }));
  return html("span", {}, ...named.map(({ node, label, actor, counter }) => html("span", {
    class: "entry",
    style: `background: ${ownColour(node)}`,
    title: `Writes coordinated by ${node ?? "an unknown node"}, as the actor ${actor}`,
  }, `${label}:${counter}`)));
}

/** Returns the pointwise maximum of the replicas' vector clocks. */
function joinClocks(copies) {
  const entries = copies.flatMap(copy => copy.clock ?? []).sort((a, b) => a.counter - b.counter);
  return [...new Map(entries.map(entry => [entry.actor, entry])).values()];
}

/** Returns whether `clock` has seen every write that `other` has. */
const descends = (clock, other) => other.every(({ actor, counter }) =>
  clock.some(entry => entry.actor === actor && entry.counter >= counter));

function isCart(watched) {
  return cluster.ring.buckets.some(({ name, kind }) => name === watched.bucket && kind === "cart");
}

function replicaTable(watched, copies) {
  const role = copy => {
    if (copy.is_owner) return html("td", {}, "owner");
    if (!copy.clock) return html("td", { class: "soft" }, "fallback");
    return html("td", { class: "hint" }, "fallback (hint)");
  };
  const content = copy => {
    if (copy.why) return html("td", { class: "bad" }, copy.why);
    if (!copy.content?.length) return html("td", { class: "soft" }, "nothing");
    if (isCart(watched)) return html("td", {}, copy.content.join(", "));
    return html("td", {}, ...copy.content.map(sibling => html("div", {}, sibling)));
  };
  const row = copy => html("tr", {}, nameCell(copy.name), role(copy), content(copy),
    html("td", {}, clockElement(watched, copy.clock ?? [])));
  const columns = [["node"], ["role"], [isCart(watched) ? "items" : "siblings"], ["vector clock"]];
  return html("table", {}, html("tr", {}, ...columns.map(heading)), ...copies.map(row));
}

/** Returns the copies of a key. What a node answered before it was stopped no longer counts. */
function currentCopies({ found }) {
  return found.copies.map(copy => isStopped(copy.name) && !copy.why
    ? { name: copy.name, is_owner: copy.is_owner, why: "no answer" } : copy);
}

/** Returns the nodes whose copy of a key is unknown. Any node may have one, as a fallback. */
function unreadNodes({ found }) {
  return [...new Set([...found.unread, ...Object.keys(faults).filter(isStopped)])].sort();
}

/**
 * Returns why the replicas of a key cannot be compared, or null if every node has answered. Nothing
 * else may be said of them meanwhile, because a silent node can have the only copy of a write.
 */
function silence(watched) {
  if (isStale(watched)) return "The replicas cannot be read.";
  const unread = unreadNodes(watched);
  return unread.length ? `${unread.join(", ")} cannot be read.` : null;
}

function showCopies() {
  const copies = currentCopies(lookup);
  const note = html("p", { class: "note" }, silence(lookup) ?? summarize(copies));
  show(byId("copies"), replicaTable(lookup, copies), note);
}

function summarize(copies) {
  if (!copies.some(copy => copy.clock?.length || copy.content?.length)) {
    return "No replica stores this key.";
  }
  const owners = copies.filter(copy => copy.is_owner);
  const sentences = [];
  if (new Set(owners.map(copy => copy.digest).filter(Boolean)).size > 1) {
    sentences.push("The owners differ until handoff, read repair or anti-entropy updates them.");
  }
  if (owners.length < copies.length) {
    sentences.push("A fallback keeps its hint until it has handed it off to the owner.");
  }
  return sentences.join(" ") || "All replicas are identical.";
}

// The story: a cart diverges during a partition, and merges afterwards (section 4.4 of the paper)

/** Returns the sides of the split, or else two that each have an owner of the story's cart. */
function sides() {
  const owners = story.found.copies.filter(copy => copy.is_owner).map(copy => copy.name);
  const names = [...new Set([...owners, ...Object.keys(faults)])].filter(name => name in faults);
  return split ?? [0, 1].map(side => names.filter((_, index) => index % 2 === side).sort());
}

function showStory() {
  const copyOf = name => currentCopies(story).find(copy => copy.name === name)
    ?? { name, why: (isDown(name) || unreadNodes(story).includes(name)) && "no answer" };
  const [left, right] = sides().map(side => side.map(copyOf));
  const { next, text } = narrate(joinClocks(left), joinClocks(right));
  const box = copies => html("div", { class: "scroll" }, replicaTable(story, copies));
  const beside = foreignNodes().length ? [box(foreignNodes().map(copyOf))] : [];
  beside[0]?.classList.add("beside");
  byId("story").hidden = false;
  show(byId("sides"), box(left), linkElement(), box(right), ...beside);
  show(byId("narration"), html("span", {}, ...text));
  byId("split").disabled = Boolean(split) || foreignNodes().length > 0;
  byId("join").disabled = !split;
  for (const button of byId("story").querySelectorAll("button")) {
    button.classList.toggle("primary", button.id === next);
  }
}

/** Returns the nodes of a side that run and can reach each other. */
const workingNodes = side => side.filter(name => !faults[name] && !isDown(name));

/** Shows whether the two sides can reach each other. */
function linkElement() {
  const link = (type, text) => html("div", { class: `link ${type}` }, text);
  const bridges = foreignNodes().join(", ");
  if (split && bridges) return link("hint", `bridged by ${bridges}`);
  if (split) return link("bad", "split");
  if (sides().some(side => !workingNodes(side).length)) return link("bad", "no link");
  const isWhole = sides().every(side => workingNodes(side).length === side.length);
  return isWhole ? link("good", "← connected →") : link("hint", "partly connected");
}

/** Returns what the clocks of the two sides mean, and the id of the button to press next. */
function narrate(left, right) {
  const clock = entries => html("span", { class: "clock" }, clockElement(story, entries));
  const [isLeftAhead, isRightAhead] = [!descends(right, left), !descends(left, right)];
  if (foreignNodes().length) {
    return { next: split && "join", text: [html("b", {}, "This cluster cannot be split. "),
      `cartwheel dev did not start ${foreignNodes().join(", ")}, so it cannot cut those links.`] };
  }
  if (silence(story)) return { text: [silence(story)] };
  if (split) {
    if (isLeftAhead && isRightAhead) {
      story.diverged = [left, right];
      return { next: "join", text: [html("b", {}, "The clocks are concurrent. "), "Neither ",
        clock(left), " nor ", clock(right), " includes the other, so a merge must keep both."] };
    }
    story.diverged = null;
    if (!isLeftAhead && !isRightAhead) {
      const { w } = cluster.ring.buckets.find(bucket => bucket.name === story.bucket);
      const writes = split.every(side => workingNodes(side).length >= w)
        ? "Both sides still accept writes, because fallbacks stand in for unreachable owners."
        : `A side with fewer than ${w} working nodes has no write quorum.`;
      return { next: "add-left", text: [html("b", {}, "The network is split. "), writes] };
    }
    const [ahead, next] = isLeftAhead ? ["left", "add-right"] : ["right", "add-left"];
    return { next, text: [html("b", {}, `The ${ahead} side is ahead. `), "Its clock ",
      clock(isLeftAhead ? left : right), " counts the writes that each node has coordinated."] };
  }

  const { copies } = story.found;
  const hasBoth = copy => story.diverged?.every(side => descends(copy.clock, side));
  // No merge is to come if all copies agree on other clocks, as those of a new cluster do.
  if (copies.every(copy => copy.digest === copies[0].digest && !hasBoth(copy))) {
    story.diverged = null;
  }
  if (!story.diverged) {
    return { next: "split", text: ["These are the replicas of the cart ", html("b", {}, story.key),
      ". Follow the four steps to make them diverge and merge, as in the Dynamo paper."] };
  }
  if (!copies.every(copy => copy.is_owner && hasBoth(copy))) {
    if (cutOffNodes().length) {
      return { text: [html("b", {}, `Not merged yet. Cut off: ${cutOffNodes().join(", ")}. `),
        "No hint can reach or leave a node that is cut off. Press Heal all."] };
    }
    return { text: [html("b", {}, "Merging… "), "Connected nodes hand off their hints."] };
  }
  const merged = joinClocks(story.diverged.map(entries => ({ clock: entries })));
  return { next: "split", text: [html("b", { class: "good" }, "Merged, and nothing was lost. "),
    clock(story.diverged[0]), " and ", clock(story.diverged[1]), " became ", clock(merged),
    ", which every owner's clock includes."] };
}

function addOnSide(side, sku) {
  return addItem(story, sku, gateways(sides()[side])[0] ?? sides()[side][0]);
}

// The charts

/** Records the cluster's last status, or an outage without any values if that is stale. */
function addSample() {
  const time = performance.now() / 1000;
  samples.push(isStale(clusterAge) ? { time, outage: "no data" } : measure(time));
  while (time - samples[0].time > SPANS.at(-1)) samples.shift();
}

function measure(time) {
  const nodes = cluster.nodes.filter(node => !node.why);
  const previous = samples.at(-1);
  const down = cluster.nodes.map(node => node.name).filter(isDown).join(", ");
  const cutOff = cutOffNodes().join(", ");
  const outage = split ? "split" : down && `${down} down` || cutOff && `${cutOff} cut off`;
  const sample = { time, nodes, outage, hints: sum(nodes.map(node => node.hints)) };
  if (!previous?.nodes) return sample;
  for (const kind of ["read", "write"]) {
    const requests = node => {
      const before = previous.nodes.find(other => other.name === node.name) ?? node;
      // A node's counters start from zero after a restart.
      return Math.max(0, node[kind].total - before[kind].total);
    };
    sample[`${kind}Rate`] = sum(nodes.map(requests)) / (time - previous.time);
    const latencies = nodes.filter(requests).map(node => node[kind].recent_us / 1000);
    if (latencies.length) sample[`${kind}Latency`] = Math.max(...latencies);
  }
  return sample;
}

function showCharts() {
  const readsAndWrites = unit =>
    [[`read${unit}`, "reads", "accent"], [`write${unit}`, "writes", "good"]];
  show(byId("charts"),
    chart("Hints on nodes that answer", [["hints", "hints", "hint"]]),
    chart("Requests per second", readsAndWrites("Rate")),
    chart("Worst p95 latency, ms", readsAndWrites("Latency")));
}

/** Draws a line chart. Each series is a field of the samples, a name and a colour class. */
function chart(title, series) {
  const [left, right, top, bottom] = [42, 346, 10, 112];
  const last = samples.at(-1);
  const span = SPANS.find(span => span >= last.time - samples[0].time);
  const values = samples.flatMap(sample => series.map(([field]) => sample[field] ?? 0));
  const peak = Math.max(2, ...values);
  const power = 10 ** Math.floor(Math.log10(peak));
  const max = [1, 2, 4, 6, 8, 10].map(factor => factor * power).find(round => round >= peak);
  const x = age => right - (right - left) * age / span;
  const y = value => bottom - (bottom - top) * value / max;
  const compact = value => value < 10_000
    ? value.toLocaleString("en", { maximumFractionDigits: value < 10 ? 1 : 0 })
    : value.toLocaleString("en", { notation: "compact" });
  const yAxis = [0, max / 2, max].flatMap(value => [
    svg("line", { x1: left, x2: right, y1: y(value), y2: y(value) }),
    svg("text", { x: left - 6, y: y(value), "text-anchor": "end", class: "soft" }, compact(value)),
  ]);
  const xAxis = [span, span * 2 / 3, span / 3, 0].flatMap(age => [
    svg("line", { x1: x(age), x2: x(age), y1: top, y2: bottom + 4 }),
    svg("text", { x: x(age), y: bottom + 13, "text-anchor": "middle", class: "soft" },
      age ? `−${age} s` : "now"),
  ]);
  const shading = outages().flatMap(({ outage, from, to }) => {
    const start = x(last.time - from);
    const width = x(last.time - to) - start;
    const label = width > 7 * outage.length ? outage : "";
    return [
      svg("rect", { x: start, y: top, width, height: bottom - top, class: "outage" }),
      svg("text", { x: start + 3, y: top + 9, class: "bad" }, label),
    ];
  });
  const lines = series.map(([field, , type]) => {
    // A line is interrupted where its value is unknown.
    const steps = samples.map((sample, index) => {
      if (!(field in sample)) return "";
      const point = `${x(last.time - sample.time).toFixed(1)},${y(sample[field]).toFixed(1)}`;
      return samples[index - 1]?.[field] === undefined ? `M${point}h0` : `L${point}`;
    });
    return svg("path", { d: steps.join(""), class: type });
  });
  const legend = series.map(([field, name, type]) =>
    html("span", { class: type }, `${name} ${field in last ? compact(last[field]) : "–"}`));
  return html("figure", {},
    html("figcaption", {}, html("b", {}, title), ...legend),
    svg("svg", { viewBox: "0 0 360 134", "aria-hidden": true },
      ...yAxis, ...xAxis, ...shading, ...lines));
}

/** Returns the periods in which nodes were down or split, each with its label. */
function outages() {
  const periods = [];
  samples.forEach(({ time, outage }, index) => {
    const from = samples[index - 1]?.time ?? time;
    if (periods.at(-1)?.outage === outage) periods.at(-1).to = time;
    else periods.push({ outage, from, to: time });
  });
  return periods.filter(period => period.outage);
}

// The shopper

function showShopper({ is_shopping, additions }) {
  const { acknowledged, verified, unverified, lost, failed } = additions;
  const figure = (name, text, type, title) => html("div", { title },
    html("dt", {}, name), html("dd", { class: type }, text));
  // A loss stays proven, but a zero needs every node.
  const allAnswer = cluster && !isStale(clusterAge) && !cluster.nodes.some(it => isDown(it.name));
  const isCounted = lost || (verified && allAnswer);
  byId("shopper").hidden = false;
  byId("shopping").checked = is_shopping;
  show(byId("tally"),
    figure("acknowledged", count(acknowledged), "", "Additions that the cluster acknowledged"),
    figure("verified", count(verified), "", "Read back by the latest check of their cart"),
    figure("unverified", count(unverified), "soft", "Not checked yet, or unreadable right now"),
    figure("lost", isCounted ? count(lost) : "–", lost ? "bad" : isCounted ? "good" : "soft",
      "Stored on no node. Unverified additions may or may not be lost"),
    figure("failed", count(failed), "soft", "Refused or timed out, so never acknowledged"));
}

// Requests

/** Returns the header that makes `cartwheel dev` forward a request to `node`, if there is one. */
const via = node => node ? { "cartwheel-dev-node": node } : {};

/** Like `fetch`, which would refuse a relative path if the page's address includes a token. */
const send = (path, options) => fetch(location.origin + path, options);

/** Returns the status and the JSON body of a GET. The status is 0 if there was no response. */
async function get(path, node, signal) {
  const signals = [AbortSignal.timeout(POLL_TIMEOUT_MS), ...signal ? [signal] : []];
  try {
    const response = await send(path, { headers: via(node), signal: AbortSignal.any(signals) });
    serverMs = Date.parse(response.headers.get("date")) || serverMs;
    return { status: response.status, body: isJson(response) ? await response.json() : null };
  } catch {
    return { status: 0, body: null };
  }
}

const isJson = response => response.headers.get("content-type")?.includes("json");

/** Like `get`, from the first of these nodes that answers. */
async function getFromAny(path, [node, ...others], signal) {
  const response = await get(path, node, signal);
  const hasFailed = response.status === 0 || response.status >= 500;
  return hasFailed && others.length ? getFromAny(path, others, signal) : response;
}

/**
 * Like `get`, for a body whose `field` lists nodes. A node cannot see across a cut, so one on each
 * side is asked, and their lists are merged. If the faults change meanwhile, it starts again,
 * because the node that was asked may have been paused.
 */
async function getFromAllSides(path, field) {
  const { signal } = polls;
  const connected = (split ?? [Object.keys(faults)]).map(side => gateways(side));
  const groups = [...connected.filter(side => side.length), ...cutOffNodes().map(name => [name])];
  const asked = groups.length ? groups : [[null]];
  const responses = await Promise.all(asked.map(nodes => getFromAny(path, nodes, signal)));
  if (signal.aborted) return getFromAllSides(path, field);

  const good = responses.filter(({ status, body }) => status === 200 && body);
  if (!good.length) return responses[0];
  const byName = new Map();
  for (const node of good.flatMap(({ body }) => body[field])) {
    if (!node.why || !byName.has(node.name)) byName.set(node.name, node);
  }
  const unread = good[0].body.unread
    ?.filter(name => good.every(({ body }) => body.unread.includes(name)));
  return { status: 200, body: { ...good[0].body, [field]: [...byName.values()], unread } };
}

/** Sends a change, and shows its effect or its error. Returns the status, or 0 if there is none. */
async function control(path, value, method = "PUT", node = null) {
  const headers = { "content-type": "application/json", ...via(node) };
  const signal = AbortSignal.timeout(CHANGE_TIMEOUT_MS);
  let problem = "";
  let status = 0;
  try {
    const response = await send(path, { method, headers, signal, body: JSON.stringify(value) });
    status = response.status;
    // The nodes describe an error in JSON, and `cartwheel dev` in plain text.
    if (!response.ok) {
      problem = isJson(response) ? (await response.json()).error : await response.text();
      problem ||= `The request failed with status ${response.status}.`;
    }
  } catch {
    problem = "There was no answer, so the change may or may not have taken effect.";
  }
  byId("problem").hidden = !problem;
  byId("problem").textContent = problem;
  updateDev().then(() => Promise.all([updateStory(), updateLookup()]));
  return status;
}

/**
 * Adds one piece, and returns whether that succeeded. Each call has an id of its own, except that
 * it repeats an addition whose outcome is unknown, which thus counts once.
 */
async function addItem({ bucket, key }, sku, node) {
  const path = `/v1/carts/${encodeURIComponent(key)}/items?${new URLSearchParams({ bucket })}`;
  const addition = `${path} ${sku}`;
  const unconfirmed = unconfirmedIds.get(addition) ?? [];
  unconfirmedIds.set(addition, unconfirmed);
  const id = unconfirmed.pop() ?? newAddId();
  const status = await control(path, { sku, add_id: id }, "POST", node);
  // Even after a 503, an earlier attempt with this id may have taken effect.
  if (status === 0 || status >= 500) unconfirmed.push(id);
  return status >= 200 && status < 300;
}

/** Returns a version 7 UUID. `crypto.randomUUID` would need HTTPS. */
function newAddId() {
  const random = [...crypto.getRandomValues(new Uint8Array(18))]
    .map(byte => (byte % 16).toString(16)).join("");
  const digits = serverMs.toString(16).padStart(12, "0") + random;
  return digits.replace(/(.{8})(.{4})(.{3})(.{3})/, "$1-$2-7$3-8$4-");
}

/** Updates the faults and the shopper. Returns false on a node's own port, which has neither. */
async function updateDev() {
  const { status, body } = await get("/dev/state");
  if (status !== 0 && status !== 200 && !devAge.answeredAt) return false;
  noteAnswer(devAge, status === 200);
  if (status !== 200) return true;

  const before = JSON.stringify([faults, split]);
  // A node that has left the cluster may still run, but belongs to neither side.
  const isListed = ([name]) => !cluster || cluster.nodes.some(node => node.name === name);
  faults = Object.fromEntries(Object.entries(body.faults).filter(isListed));
  const halves = [true, false]
    .map(isLeft => Object.keys(faults).filter(name => body.split.includes(name) === isLeft));
  const wasSplit = Boolean(split);
  split = halves.every(side => side.length) ? halves : null;
  if (split && !wasSplit) story.diverged = null;
  if (JSON.stringify([faults, split]) !== before) {
    polls.abort();
    polls = new AbortController();
  }

  byId("heal-all").hidden = false;
  byId("heal-all").disabled = !body.split.length && !Object.values(body.faults).some(Boolean);
  showGateways();
  showShopper(body);
  showCluster();
  return true;
}

async function updateCluster() {
  const { status, body } = await getFromAllSides("/v1/status", "nodes");
  noteAnswer(clusterAge, status === 200 && Boolean(body));
  clusterAge.refusal = status < 500 ? body?.error : null;
  if (!clusterAge.hasFailed) {
    cluster = body;
    showBuckets();
  }
  addSample();
  showCluster();
}

/**
 * Fetches the replicas of a watched key. If no node answers, the last ones stay, and are stale.
 * Returns the reason if there are none to show.
 */
async function updateCopies(watched) {
  // A browser resolves these path segments, even if they are escaped.
  if ([".", ".."].includes(watched.key)) return 'A browser cannot request the keys "." and "..".';
  const path = [watched.bucket, watched.key].map(encodeURIComponent).join("/");
  const request = watched.request = {};
  const { status, body } = await getFromAllSides(`/v1/copies/${path}`, "copies");
  // A later request may have overtaken this one.
  if (request !== watched.request) return;
  noteAnswer(watched, status === 200);
  if (status === 200 && body?.copies.length) {
    watched.found = body;
    return learnWriters(watched);
  }
  if (status === 0 || status >= 500) return watched.found ? undefined : NO_ANSWER;
  watched.found = null;
  return status === 200 ? `There is no bucket ${watched.bucket}.` : body?.error ?? NO_ANSWER;
}

async function updateLookup() {
  const asked = lookup;
  if (!asked) return;
  const why = await updateCopies(asked);
  if (why && asked === lookup) show(byId("copies"), html("p", { class: "note bad" }, why));
  showCluster();
}

async function updateStory() {
  if (!split && Object.keys(faults).length < MIN_STORY_NODES) {
    story.found = null;
    byId("story").hidden = true;
    return;
  }
  await updateCopies(story);
  showCluster();
}

/** Lists the nodes of `cartwheel dev` through which an item can be added. */
function showGateways() {
  const select = byId("via");
  const chosen = select.value;
  const options = Object.keys(faults).map(name => html("option", { value: name }, `via ${name}`));
  show(select, html("option", { value: "" }, "any node"), ...options);
  select.value = Object.hasOwn(faults, chosen) ? chosen : "";
  select.hidden = false;
}

function showBuckets() {
  const select = byId("bucket");
  const chosen = select.value;
  // The reserved bucket cannot be read over HTTP.
  const names = cluster.ring.buckets.map(bucket => bucket.name).filter(name => name !== "system");
  show(select, ...[...new Set([...names, chosen])].map(name => new Option(name, name)));
  select.value = chosen;
}

function showCluster() {
  showStaleness();
  showNodes();
  const isShown = lookup?.bucket === byId("bucket").value && lookup.key === byId("key").value;
  byId("add-item").disabled = !(cluster && isShown && lookup.found && isCart(lookup));
  if (!cluster) return;
  showRing();
  showCharts();
  if (lookup?.found) showCopies();
  if (story.found) showStory();
}

/** Calls `update` again and again, until it returns false. */
async function poll(update) {
  while (await update() !== false) await new Promise(resolve => setTimeout(resolve, POLL_MS));
}

byId("shopping").addEventListener("change", event => control("/dev/shopper", event.target.checked));
byId("split").addEventListener("click", () => control("/dev/split", sides()[0]));
byId("add-left").addEventListener("click", () => addOnSide(0, "milk"));
byId("add-right").addEventListener("click", () => addOnSide(1, "tea"));
byId("join").addEventListener("click", () => control("/dev/split", []));
byId("heal-all").addEventListener("click", () => control("/dev/faults", undefined, "DELETE"));
byId("add").addEventListener("submit", async event => {
  event.preventDefault();
  const sku = byId("sku").value;
  // The field is required, so a double click adds only one item.
  byId("sku").value = "";
  if (!await addItem(lookup, sku, byId("via").value || gateways()[0])) byId("sku").value ||= sku;
});
byId("find").addEventListener("input", showCluster);
byId("find").addEventListener("submit", event => {
  event.preventDefault();
  const [bucket, key] = [byId("bucket").value, byId("key").value];
  lookup = watch(bucket, key);
  show(byId("copies"), html("p", { class: "note" }, "Looking up…"));
  showCluster();
  history.replaceState(null, "", `?${new URLSearchParams({ bucket, key })}`);
  updateLookup();
});
const query = new URLSearchParams(location.search);
const firstBucket = query.get("bucket") || "carts";
byId("bucket").add(new Option(firstBucket, firstBucket));
if (query.get("key")) {
  lookup = watch(firstBucket, query.get("key"));
  byId("key").value = lookup.key;
}
[updateDev, updateCluster, updateLookup, updateStory].forEach(poll);
// Data grows stale without any response.
setInterval(() => {
  if (isStale(clusterAge)) addSample();
  showCluster();
}, POLL_MS);
