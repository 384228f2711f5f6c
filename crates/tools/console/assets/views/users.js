// The users who log in with a password.

import { get, post } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { address } from "../lib/location.js";
import { action, formDialog } from "../ui/dialog.js";
import { filters, input } from "../ui/form.js";
import { live } from "../ui/live.js";
import { badge, card, chips, empty, heading } from "../ui/parts.js";
import { listing, pagedTable } from "../ui/table.js";

/** @param {AbortSignal} view */
export function usersView(view) {
  return [
    heading("Users", { actions: action("Add user", () => setPassword(null), { kind: "primary" }) }),
    filters(),
    live(view, 10_000, async (signal) => {
      const content = pagedTable(await get("/api/users", listing(), signal), {
        label: "Users",
        key: (user) => user.name,
        empty: empty("No users", "Users who log in with a password are listed here. Token and certificate users are not."),
        columns: [
          { title: "Name", kind: "name", cell: (user) => user.name },
          { title: "Mechanisms", cell: (user) => chips(user.mechanisms.map((mechanism) => badge("plain", mechanism))) },
          { title: "Permissions", cell: (user) => h("a", { href: address("/acls", { q: `User:${user.name}` }) }, "ACLs") },
          {
            title: "Actions",
            kind: "actions",
            cell: ({ name }) => [
              action("Change password", () => setPassword(name), { kind: "small", subject: name }),
              action("Delete", () => remove(name), { kind: "small danger", subject: name }),
            ],
          },
        ],
      });
      return card(null, content);
    }),
  ];
}

/** @param {string | null} user Null asks for a name. */
function setPassword(user) {
  const secret = { type: "password", required: true, autocomplete: "new-password" };
  formDialog({
    title: user === null ? "Add a user" : `Change the password of ${user}`,
    verb: "Save",
    content: [
      user === null && input("Name", "name", { required: true }, "If this user already exists, the password is replaced."),
      input("Password", "password", secret),
      input("Confirm password", "again", secret),
    ],
    submit: async ({ name = user ?? "", password = "", again }) => {
      if (password !== again) throw new Error("the passwords do not match");
      await post("/api/user/set", { name, password });
      return `The password of ${name} was saved.`;
    },
  });
}

/** @param {string} name */
function remove(name) {
  formDialog({
    title: `Delete ${name}?`,
    verb: "Delete",
    destroys: true,
    content: h("p", {}, "The user can no longer log in with a password. The user's ACLs and quotas are kept."),
    submit: async () => {
      await post("/api/user/delete", { name, confirm: name });
      return `The user ${name} was deleted.`;
    },
  });
}
