// The rates to which users and clients are throttled.

import { get, post } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { bytes, count, UNKNOWN } from "../lib/format.js";
import { action, formDialog } from "../ui/dialog.js";
import { filters, input, optionalNumber, pair } from "../ui/form.js";
import { live } from "../ui/live.js";
import { card, empty, heading, mono } from "../ui/parts.js";
import { listing, pagedTable } from "../ui/table.js";

/** @import { Quota } from "../api.js" */

/** @type {Record<string, string>} */
const RATES = {
  producer_byte_rate: "Bytes written per second",
  consumer_byte_rate: "Bytes read per second",
  request_percentage: "Percent of a thread's time",
  controller_mutation_rate: "Partitions changed per second",
  producer_ids_rate: "New producer ids per hour",
  connection_creation_rate: "New connections per second",
};

/** @param {AbortSignal} view */
export function quotasView(view) {
  return [
    heading("Quotas", { actions: action("Add quota", () => edit(null), { kind: "primary" }) }),
    filters(),
    live(view, 10_000, async (signal) => {
      const page = await get("/api/quotas", listing(), signal);
      const rates = rateNames(page.rows).map((name) => ({
        title: name,
        kind: "number",
        cell: (/** @type {Quota} */ quota) => rate(name, quota.rates[name]),
      }));
      const content = pagedTable(page, {
        label: "Quotas",
        key: (quota) => quota.entity,
        empty: empty("No quotas", "No user or client is throttled."),
        columns: [
          { title: "Applies to", kind: "name", cell: (quota) => mono(quota.entity) },
          ...rates,
          { title: "Actions", kind: "actions", cell: actions },
        ],
      });
      return card(null, content);
    }),
  ];
}

/** @param {Quota[]} quotas */
function rateNames(quotas) {
  return [...new Set(quotas.flatMap((quota) => Object.keys(quota.rates)))].sort();
}

/**
 * @param {string} name
 * @param {number | undefined} value
 */
function rate(name, value) {
  if (value === undefined) return UNKNOWN;
  return name.endsWith("byte_rate") ? `${bytes(value)}/s` : count(value);
}

/** @param {Quota} quota */
function actions(quota) {
  const subject = quota.entity;
  return [
    action("Change", () => edit(quota), { kind: "small", subject }),
    action("Remove", () => remove(quota), { kind: "small danger", subject }),
  ];
}

/** @param {Quota | null} quota Null asks whom it is for. */
function edit(quota) {
  const names = Object.keys({ ...RATES, ...quota?.rates });
  formDialog({
    title: quota ? `Change the quota of ${quota.entity}` : "Add a quota",
    verb: "Save",
    content: [
      !quota &&
        input(
          "Applies to",
          "entity",
          { required: true, placeholder: "users/alice" },
          "users/NAME, clients/NAME or users/NAME/clients/NAME.",
        ),
      pair(
        names.map((name) =>
          input(name, name, { type: "number", min: 0, step: "any", value: quota?.rates[name], placeholder: "No limit" }, RATES[name]),
        ),
      ),
    ],
    submit: async (form) => {
      const entity = quota?.entity ?? form.entity ?? "";
      // An empty field removes only a rate that the form had shown.
      const touched = names.filter((name) => form[name] !== undefined || quota?.rates[name] !== undefined);
      if (touched.length === 0) throw new Error("a quota needs at least one rate");
      await post("/api/quota/set", {
        entity,
        rates: Object.fromEntries(touched.map((name) => [name, optionalNumber(form[name]) ?? null])),
      });
      return `The quota of ${entity} was saved.`;
    },
  });
}

/** @param {Quota} quota */
function remove({ entity, rates }) {
  formDialog({
    title: `Remove the quota of ${entity}?`,
    verb: "Remove",
    destroys: true,
    content: h("p", {}, "A more general quota will apply to these clients, if one exists."),
    submit: async () => {
      await post("/api/quota/set", { entity, rates: Object.fromEntries(Object.keys(rates).map((name) => [name, null])) });
      return `The quota of ${entity} was removed.`;
    },
  });
}
