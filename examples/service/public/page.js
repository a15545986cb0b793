const $ = (selector, parent = document) => parent.querySelector(selector);
const clone = (template) => $(template).content.children[0].cloneNode(true);
const timeOf = (date) => new Date(date).toLocaleTimeString();
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** The items of the lists, by export ID and by replica name. */
const exportItems = new Map();
const replicaItems = new Map();
let newestRefresh = 0;

async function call(method, url, body) {
  const headers = { "content-type": "application/json" };
  const init = { method, headers, body: JSON.stringify(body) };
  const response = await fetch(url, init);
  if (response.ok) return await response.json();
  const seconds = response.headers.get("retry-after");
  throw new Error(
    response.status === 429
      ? `That is too many exports. Try again in ${seconds} seconds.`
      : `The request failed (${response.statusText}). Please try again.`,
  );
}

async function act(method, url, body) {
  $("#notice").textContent = "";
  try {
    await call(method, url, body);
  } catch (error) {
    $("#notice").textContent = error.message;
  }
  await Promise.allSettled([refreshReplicas(), refresh()]);
}

async function refresh() {
  const number = ++newestRefresh;
  const state = await call("GET", "/api/state").catch(() => undefined);
  // A slow response must not replace a newer one.
  if (number !== newestRefresh) return;
  $("#served").textContent = state
    ? `The last request was served by ${state.servedBy}.`
    : "Waiting for two replicas to respond…";
  if (!state) return;

  const { user, exportIds, report } = state;
  $("#welcome").hidden = Boolean(user);
  $("#work").hidden = $("#account").hidden = !user;
  $("#user").textContent = user ?? "";
  for (const [id, item] of exportItems) {
    if (exportIds.includes(id)) continue;
    item.remove();
    exportItems.delete(id);
  }
  for (const id of exportIds.toReversed()) {
    if (!exportItems.has(id)) addExport(id);
  }
  if (!report) return;
  const noun = report.completed === 1 ? "export" : "exports";
  $("#report").textContent = `${report.completed} ${noun} completed`;
  const time = timeOf(report.at);
  $("#reporter").textContent = `Counted by ${report.replica} at ${time}.`;
}

function addExport(id) {
  const item = clone("#export");
  const url = `/api/exports/${id}`;
  $("button", item).onclick = () => act("DELETE", url);
  $("a", item).href = `${url}/file`;
  exportItems.set(id, item);
  $("#exports").prepend(item);
  follow(item, `${url}/events`);
}

function follow(item, url) {
  const events = new EventSource(url);
  events.onmessage = ({ data }) => {
    const { state, progress, addedAt } = JSON.parse(data);
    const { percent = 0, replica } = progress ?? {};
    const ending = {
      completed: "Completed",
      canceled: `Canceled at ${percent}%`,
      failed: "Failed",
    }[state];
    const isRunning = state === "active" && replica;
    item.dataset.state = state;
    $("b", item).textContent = `Orders, ${timeOf(addedAt)}`;
    $("p", item).textContent =
      ending ?? (isRunning ? `${percent}% on ${replica}` : "Waiting");
    $("progress", item).value = percent;
    $("button", item).hidden = Boolean(ending);
    $("a", item).hidden = state !== "completed";
    if (ending || !item.isConnected) events.close();
  };
  // The stream's replica has died. Any other can continue the stream.
  events.onerror = () => {
    events.close();
    setTimeout(() => item.isConnected && follow(item, url), 500);
  };
}

async function refreshReplicas() {
  for (const { name, isUp } of await call("GET", "/replicas")) {
    if (!replicaItems.has(name))
      replicaItems.set(name, $("#replicas").appendChild(clone("#replica")));
    const item = replicaItems.get(name);
    const button = $("button", item);
    item.dataset.state = $("span", item).textContent = isUp ? "up" : "down";
    $("b", item).textContent = name;
    button.textContent = isUp ? "Kill" : "Restart";
    button.ariaLabel = `${button.textContent} ${name}`;
    button.onclick = () => act(isUp ? "DELETE" : "PUT", `/replicas/${name}`);
  }
}

$("#login").onsubmit = (event) => {
  event.preventDefault();
  void act("POST", "/api/login", { user: $("#name").value });
};
$("#logout").onclick = () => act("POST", "/api/logout");
$("#start").onclick = () => act("POST", "/api/exports");

for (;;) {
  await Promise.allSettled([refreshReplicas(), refresh()]);
  await sleep(1_000);
}
