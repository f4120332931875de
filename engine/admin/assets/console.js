// Refreshes the page every two seconds. Only the elements that differ are replaced, so that the
// keyboard focus and the position of a screen reader are kept.
const pause = document.getElementById("pause");
const lost = document.getElementById("lost");
const isPaused = () => pause.getAttribute("aria-pressed") === "true";
pause.hidden = false;
pause.onclick = () => {
  pause.setAttribute("aria-pressed", !isPaused());
  explainPause();
};

// Figures that stand still must not pass for the present ones.
const paused = Object.assign(document.createElement("p"), { id: "paused", role: "status" });
document.querySelector("header").append(paused);
const hasSelection = () => !getSelection().isCollapsed;
function explainPause() {
  const since = document.getElementById("time").textContent;
  const ofSelection = hasSelection() ? `The figures are paused since ${since}, while text is selected. The verdict is up to date.` : "";
  const text = isPaused() ? `This page is paused since ${since}.` : ofSelection;
  if (paused.textContent !== text) paused.textContent = text;
}

function renew(old, fresh) {
  if (old.isEqualNode(fresh)) return;
  if (old.nodeName !== fresh.nodeName || old.nodeType !== Node.ELEMENT_NODE) return old.replaceWith(fresh);
  for (const name of old.getAttributeNames()) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of fresh.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  const [before, after] = [[...old.childNodes], [...fresh.childNodes]];
  after.forEach((child, at) => (before[at] ? renew(before[at], child) : old.append(child)));
  before.slice(after.length).forEach((child) => child.remove());
}

function warn(text) {
  if (lost.textContent !== text) lost.textContent = text;
  // The old verdict must not pass for the present one. The next answer replaces all of this.
  const verdict = document.querySelector(".verdict:not(.unknown)");
  if (!text || !verdict) return;
  const [headline, time] = [verdict.querySelector("h1"), document.getElementById("time").textContent];
  verdict.querySelector("p").textContent = `The last answer, at ${time}, was: ${headline.textContent}.`;
  headline.textContent = "Unknown";
  verdict.querySelector("path").setAttribute("d", "M9 9.5a3 3 0 1 1 3 3v1m0 3.5v.1");
  verdict.classList.remove("good", "warn", "bad");
  verdict.classList.add("plain", "unknown");
}

// A map that is wider than the screen is scrolled to its own region, at first and when a phone is turned.
let width;
function centreMap() {
  const map = document.querySelector("[data-middle]");
  if (!map || width === innerWidth) return;
  width = innerWidth;
  map.scrollLeft = map.dataset.middle * map.scrollWidth - map.clientWidth / 2;
}
addEventListener("resize", centreMap);
centreMap();

async function refresh() {
  // A hidden page goes on, because its title has the verdict.
  if (!isPaused()) {
    try {
      const answer = await fetch(location.origin + location.pathname + location.search, { signal: AbortSignal.timeout(5000) });
      const text = await answer.text();
      if (answer.ok) {
        const page = new DOMParser().parseFromString(text, "text/html");
        // New figures would end a selection before it can be copied.
        for (const part of hasSelection() ? [".verdict"] : ["main", "#time", "#who"]) renew(document.querySelector(part), page.querySelector(part));
        document.title = page.title;
        centreMap();
      }
      warn(answer.ok ? "" : `What you see is old: ${text}`);
    } catch {
      document.title = "No answer · Quorate";
      warn("This node does not answer; what you see is old. Start it again, or open the console of another node.");
    }
  }
  explainPause();
  setTimeout(refresh, 2000);
}
setTimeout(refresh, 2000);
