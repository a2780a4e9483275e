// Keeps the page fresh, says when it is not, and copies commands. Without this script, a page is a snapshot.
"use strict";

const [main, pause, stale, read] = ["main", "#pause", "#stale", "#read"].map((name) => document.querySelector(name));
// The pause between two reads grows with their cost, so that a slow store is not kept busy.
const [SHORTEST_PAUSE, LONGEST_PAUSE, STALE_AFTER, GIVE_UP_AFTER] = [1000, 5000, 12000, 150000];
let [isPaused, hasFailed, isReading, readAt, timer] = [false, false, false, Date.now(), 0];

// Changes only what differs, so that the focus, typed text and open details stay.
function patch(node, fresh) {
  if (node.nodeName !== fresh.nodeName || node.id !== fresh.id) return node.replaceWith(fresh);
  if (node.isEqualNode(fresh)) return;
  if (node.nodeType !== Node.ELEMENT_NODE) return void (node.nodeValue = fresh.nodeValue);
  for (const name of node.getAttributeNames()) {
    if (name !== "open" && !fresh.hasAttribute(name)) node.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (node.getAttribute(name) !== value) node.setAttribute(name, value);
  }
  const children = [...fresh.childNodes];
  const ids = new Set(children.map((child) => child.id));
  for (const child of [...node.children]) if (child.id && !ids.has(child.id)) child.remove();
  children.forEach((child, at) => {
    const old = node.childNodes[at];
    if (!old || (old.id && old.id !== child.id)) node.insertBefore(child, old ?? null);
    else patch(old, child);
  });
  while (node.childNodes.length > children.length) node.lastChild.remove();
}

const hasSelection = () => !getSelection().isCollapsed && main.contains(getSelection().anchorNode);

function showFreshness() {
  const isOld = Date.now() - readAt > STALE_AFTER;
  let why = "";
  if (isPaused) why = "Updates are paused.";
  else if (hasFailed) why = "The console does not answer.";
  else if (isOld) why = hasSelection() ? "Updates wait while text is selected." : "The console is slow to answer.";
  const text = why && `${why} This page was ${read.textContent}, and may be out of date.`;
  if (stale.textContent !== text) stale.textContent = text;
  document.body.classList.toggle("stale", !isPaused && (hasFailed || (isOld && !hasSelection())));
}

async function refresh() {
  if (isReading) return;
  clearTimeout(timer);
  const began = Date.now();
  if (!isPaused && !document.hidden && !hasSelection()) {
    isReading = true;
    try {
      const response = await fetch(location.href, { signal: AbortSignal.timeout(GIVE_UP_AFTER) });
      const fresh = new DOMParser().parseFromString(await response.text(), "text/html");
      const [content, time] = [fresh.querySelector("main"), fresh.querySelector("#read").textContent];
      if (!isPaused && !hasSelection()) {
        patch(main, content);
        [read.textContent, readAt] = [time, Date.now()];
      }
      hasFailed = false;
    } catch {
      hasFailed = true;
    }
    isReading = false;
  }
  showFreshness();
  timer = setTimeout(refresh, Math.min(Math.max(3 * (Date.now() - began), SHORTEST_PAUSE), LONGEST_PAUSE));
}

pause.hidden = false;
pause.addEventListener("click", () => {
  isPaused = !isPaused;
  pause.textContent = isPaused ? "Resume" : "Pause";
  showFreshness();
  refresh();
});

main.addEventListener("click", async ({ target }) => {
  if (!target.matches("button.copy")) return;
  const command = target.previousElementSibling;
  try {
    await navigator.clipboard.writeText(command.textContent);
    target.textContent = "Copied";
  } catch {
    // The browser refuses the clipboard, so the user copies the selection.
    getSelection().selectAllChildren(command);
  }
});

document.addEventListener("visibilitychange", () => {
  showFreshness();
  refresh();
});
setInterval(showFreshness, SHORTEST_PAUSE);
timer = setTimeout(refresh, SHORTEST_PAUSE);
