// The rules that say who may do what.

import { ApiError, get, post } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { action, formDialog } from "../ui/dialog.js";
import { filters, input, pair, select } from "../ui/form.js";
import { live } from "../ui/live.js";
import { badge, card, chips, empty, heading, mono, muted } from "../ui/parts.js";
import { listing, pagedTable } from "../ui/table.js";

/** @import { Acl } from "../api.js" */

const OPERATIONS = [
  "read",
  "write",
  "describe",
  "create",
  "delete",
  "alter",
  "describe_configs",
  "alter_configs",
  "idempotent_write",
  "cluster_action",
  "all",
];
const RESOURCE_TYPES = ["topic", "group", "transactional_id", "cluster"];
/** Kafka's fixed name for the one resource of the type cluster. */
const CLUSTER_NAME = "kafka-cluster";

/** @param {AbortSignal} view */
export function aclsView(view) {
  return [
    heading("ACLs", { actions: action("Add rule", create, { kind: "primary" }) }),
    filters(),
    live(view, 10_000, async (signal) => {
      try {
        return card(null, rules(await get("/api/acls", listing(), signal)));
      } catch (error) {
        if (!(error instanceof ApiError && error.code === "SECURITY_DISABLED")) throw error;
        return card(null, empty("ACLs are not enabled", "All clients have full access. Set authorizer.class.name to enable ACLs."));
      }
    }),
  ];
}

/** @param {import("../api.js").Page<Acl>} page */
function rules(page) {
  return pagedTable(page, {
    label: "ACLs",
    key: (acl) => JSON.stringify(acl),
    empty: empty("No rules"),
    columns: [
      { title: "Principal", kind: "name", cell: (acl) => acl.principal },
      { title: "Permission", cell: ({ permission }) => badge(permission === "allow" ? "good" : "bad", permission) },
      { title: "Operation", cell: (acl) => acl.operation },
      { title: "Resource type", cell: (acl) => acl.resourceType },
      { title: "Resource", kind: "name", cell: (acl) => chips(mono(acl.name), acl.patternType === "prefixed" && muted("prefix")) },
      { title: "Host", cell: (acl) => (acl.host === "*" ? muted("any") : mono(acl.host)) },
      {
        title: "Actions",
        kind: "actions",
        cell: (acl) => action("Remove", () => remove(acl), { kind: "small danger", subject: describe(acl) }),
      },
    ],
  });
}

/** @param {Acl} acl */
function describe({ permission, principal, operation, resourceType, patternType, name, host }) {
  const resource = `${resourceType} ${patternType === "prefixed" ? "names that begin with " : ""}${name}`;
  return `${permission} ${principal} ${operation} on ${resource}${host === "*" ? "" : ` from ${host}`}`;
}

function create() {
  formDialog({
    title: "Add a rule",
    verb: "Add",
    content: [
      pair(input("Principal", "principal", { required: true, placeholder: "User:alice" }), input("Host", "host", { placeholder: "Any" })),
      pair(select("Permission", "permission", ["allow", "deny"]), select("Operation", "operation", OPERATIONS)),
      pair(
        select("Resource type", "resourceType", RESOURCE_TYPES),
        select("Match", "patternType", [
          ["literal", "the exact name"],
          ["prefixed", "a prefix"],
        ]),
      ),
      input("Resource name", "name", {}, "* matches all names. Leave it empty for the cluster."),
    ],
    submit: async (form) => {
      const { principal = "", host = "*", operation = "", resourceType = "" } = form;
      await post("/api/acl/create", {
        principal,
        host,
        operation,
        resourceType,
        permission: form.permission === "deny" ? "deny" : "allow",
        patternType: form.patternType === "prefixed" ? "prefixed" : "literal",
        name: form.name ?? (resourceType === "cluster" ? CLUSTER_NAME : ""),
      });
      return "The rule was added.";
    },
  });
}

/** @param {Acl} acl */
function remove(acl) {
  formDialog({
    title: "Remove this rule?",
    verb: "Remove",
    destroys: true,
    content: [h("p", {}, mono(describe(acl))), h("p", {}, "The change also applies to clients that are already connected.")],
    submit: async () => {
      await post("/api/acl/delete", acl);
      return "The rule was removed.";
    },
  });
}
