// A topic's settings: the values in effect, where each comes from, and changing them.

import { get, post } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { bytes, duration } from "../lib/format.js";
import { parameter } from "../lib/location.js";
import { action, formDialog } from "../ui/dialog.js";
import { checkbox, filters, input } from "../ui/form.js";
import { live } from "../ui/live.js";
import { badge, card, chips, empty, mono, muted, notice } from "../ui/parts.js";
import { table } from "../ui/table.js";
import { topicHeading } from "./topic.js";

/** @import { Setting } from "../api.js" */

/** The settings whose change can delete records. */
const DESTRUCTIVE = /^(retention\.(ms|bytes)|cleanup\.policy)$/;

/**
 * @param {AbortSignal} view
 * @param {string} name
 */
export function settingsView(view, name) {
  return [
    topicHeading(name),
    filters(checkbox("Only topic overrides", "own", Boolean(parameter("own")))),
    live(view, 5000, async (signal) => {
      const { settings } = await get("/api/topic/settings", { name }, signal);
      const shown = settings.filter((setting) => setting.source === "topic" || !parameter("own"));
      return settingsTable(shown, "topic", {
        title: "Actions",
        kind: "actions",
        cell: (setting) => !setting.readOnly && actions(name, setting),
      });
    }),
  ];
}

/**
 * The settings that match the filter in the URL. A click on a name shows its description.
 * @param {Setting[]} settings
 * @param {Setting["source"]} own The source to highlight.
 * @param {import("../ui/table.js").Column<Setting>} lastColumn
 */
export function settingsTable(settings, own, lastColumn) {
  const part = parameter("q")?.trim().toLowerCase() ?? "";
  const shown = settings.filter((setting) => setting.name.includes(part));
  const content = table(shown, {
    label: "Settings",
    key: (setting) => setting.name,
    empty: empty("No setting matches the filter"),
    columns: [
      {
        title: "Setting",
        kind: "name setting",
        cell: ({ name, documentation }) => h("details", {}, h("summary", {}, mono(name)), muted(documentation)),
      },
      {
        title: "Value",
        kind: "name",
        cell: (setting) => chips(setting.value ? mono(setting.value) : muted("empty"), muted(inUnits(setting))),
      },
      {
        title: "Source",
        cell: ({ source, fileOf }) =>
          source === "default" ? muted(source) : badge(source === own ? "info" : "plain", fileOf ? `${fileOf}'s file` : source),
      },
      lastColumn,
    ],
  });
  return h("div", { class: "settings" }, card(null, content));
}

/** @param {Setting} setting */
function inUnits({ name, value }) {
  const number = Number(value);
  if (!Number.isSafeInteger(number) || number < 1000) return null;
  if (name.endsWith(".ms")) return duration(number);
  return name.endsWith(".bytes") ? bytes(number) : null;
}

/**
 * @param {string} topic
 * @param {Setting} setting
 */
function actions(topic, setting) {
  const options = { kind: "small", subject: setting.name };
  return [
    setting.source === "topic" && action("Unset", () => edit(topic, setting, "Unset"), options),
    action("Change", () => edit(topic, setting, "Change"), options),
  ];
}

/**
 * @param {string} topic
 * @param {Setting} setting
 * @param {"Change" | "Unset"} verb
 */
function edit(topic, { name, value, documentation }, verb) {
  const destroys = DESTRUCTIVE.test(name);
  formDialog({
    title: `${verb} ${name}`,
    verb,
    destroys,
    content: [
      h("p", { class: "muted" }, documentation),
      verb === "Change" ? input("Value", "value", { value }) : h("p", {}, `The topic will use the cluster's default instead of ${value}.`),
      destroys && notice("warn", "Records that the new value does not retain are permanently deleted."),
    ],
    submit: async (form) => {
      await post("/api/topic/settings", { name: topic, settings: { [name]: verb === "Change" ? (form.value?.trim() ?? "") : null } });
      return `The setting ${name} of ${topic} was changed.`;
    },
  });
}
