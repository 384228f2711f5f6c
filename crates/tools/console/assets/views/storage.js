// The object store: its problems, the backup's cuts, and the tiered topics.

import { get } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { bytes, count, dateTime, duration, sentence, timestamp, UNKNOWN } from "../lib/format.js";
import { healthProblem } from "../ui/explanation.js";
import { topicLink } from "../ui/links.js";
import { live } from "../ui/live.js";
import { badge, card, command, empty, facts, figures, heading, mono, muted, notice, padded } from "../ui/parts.js";
import { pagedTable, paging, table } from "../ui/table.js";

/** @import { ObjectStore } from "../api.js" */

/** @param {AbortSignal} view */
export function storageView(view) {
  return [
    heading("Object storage"),
    live(view, 5000, async (signal) => {
      const store = await get("/api/storage", {}, signal);
      const hint = ["Tiered topics and backups need the broker setting ", mono("semel.object.store.url"), "."];
      return [
        store.problems.map(healthProblem),
        store.configured ? [summary(store), backup(store), restore(store)] : card(null, empty("No object store", hint)),
      ];
    }),
    live(view, 5000, async (signal) => {
      const content = pagedTable(await get("/api/storage/topics", paging(), signal), {
        label: "Tiered topics",
        key: (row) => row.name,
        opens: true,
        empty: empty("No tiered topics", ["To move a topic's old records to the store, set ", mono("remote.storage.enable=true"), "."]),
        columns: [
          { title: "Topic", kind: "name", cell: (row) => topicLink(row.name) },
          { title: "Partitions", kind: "number", cell: (row) => count(row.partitions) },
          { title: "Tiered offsets", kind: "number", cell: (row) => count(row.offsets) },
          { title: "Tiered size", kind: "number", cell: (row) => bytes(row.sizeBytes) },
        ],
      });
      return card("Tiered topics", content);
    }),
  ];
}

/** @param {ObjectStore} store */
function summary({ problems, listError, tieredBytes, backupIntervalMs, newestCutBytes, cuts: [newest] }) {
  const tone = problems.some((problem) => problem.severity === "critical") ? "bad" : "warn";
  return figures({
    State: problems.length > 0 || listError ? badge(tone, "impaired") : badge("good", "ok"),
    "Tiered size": bytes(tieredBytes),
    "Backup interval": backupIntervalMs > 0 ? duration(backupIntervalMs) : badge("plain", "off"),
    "Last cut": newest ? `${duration(newest.ageMs)} ago` : UNKNOWN,
    "Backup size": bytes(newestCutBytes),
  });
}

/** @param {ObjectStore} store */
function backup({ url, cuts, cutCount, oldestCut, listError, backupIntervalMs, backupRetentionMs }) {
  const details = facts({
    Location: url === null ? UNKNOWN : mono(url),
    "Backup retention": duration(backupRetentionMs),
    "Oldest cut": oldestCut !== null && dateTime(oldestCut.time),
  });
  const recent = cuts.slice(0, 5);
  const list = listError
    ? padded(notice("warn", "The cuts could not be listed.", h("p", {}, sentence(listError))))
    : table(recent, {
        label: "Cuts",
        key: (cut) => cut.number,
        empty:
          backupIntervalMs > 0
            ? empty("No cut yet")
            : empty("Backups are off", ["To start them, set ", mono("semel.backup.interval.ms"), "."]),
        columns: [
          { title: "Cut", cell: (cut) => mono(cut.number) },
          { title: "Time", kind: "nowrap", cell: (cut) => timestamp(cut.time) },
          { title: "Age", kind: "number", cell: (cut) => duration(cut.ageMs) },
        ],
      });
  const shown = cutCount > recent.length && muted(`The newest ${recent.length} of ${count(cutCount)}`);
  return [card("Store", padded(details)), card("Backup cuts", list, shown)];
}

/** @param {ObjectStore} store */
function restore({ url, cuts }) {
  if (url === null || cuts.length === 0) return null;
  // The cluster's objects are under its id. A store has several clusters after a restore, so the commands always name it.
  const slash = url.lastIndexOf("/");
  const source = `--from ${quoted(url.slice(0, slash))} --cluster-id ${quoted(url.slice(slash + 1))}`;
  const step = (/** @type {string} */ purpose, /** @type {string} */ words) => [h("p", {}, purpose), command(`semel backup ${words}`)];
  const steps = padded(
    step("Create a new cluster's directories from the newest cut. This cluster is not changed.", `restore ${source} --to restored`),
    step("Copy one topic from the newest cut into a running cluster.", `restore-topic TOPIC ${source} --as NEW_TOPIC`),
    step("List all cuts, and the sizes of the newest ones.", `list ${source}`),
    h(
      "p",
      { class: "muted" },
      ["To restore an earlier cut, add ", mono("--cut NUMBER"), ". "],
      ["If the brokers have other ", mono("semel.object.store"), " settings, add each with ", mono("--set"), "."],
    ),
  );
  return card("Restore", steps);
}

/**
 * As one word for a shell.
 * @param {string} text
 */
function quoted(text) {
  return /^[\w./:=@%+,-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;
}
