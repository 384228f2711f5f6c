// The login, by password or at an identity provider. The address stays, so the view that was asked for comes next.

import { post, session } from "../lib/api.js";
import { h, replace } from "../lib/dom.js";
import { address, changed, parameter, remember } from "../lib/location.js";
import { input, values } from "../ui/form.js";
import { brand } from "../ui/frame.js";
import { card, failure, heading, padded } from "../ui/parts.js";

/** @param {() => unknown} onLogin */
export function loginView(onLogin) {
  const refusal = parameter("loginError");
  remember({ loginError: null });
  const status = h("div", { class: "stack" }, refusal && failure(`the login failed: ${refusal}`));
  const provider = h("a", { class: "button", href: address("/auth/login", { next: changed({}) }) }, "Log in with single sign-on");
  const methods = [
    session.loginMethods.includes("scram") && passwordForm(status, onLogin),
    session.loginMethods.includes("oidc") && provider,
  ];
  return h("main", { class: "login" }, brand(), card(null, padded(heading("Log in"), status, methods)));
}

/**
 * @param {HTMLElement} status
 * @param {() => unknown} onLogin
 */
function passwordForm(status, onLogin) {
  /** @param {Event} event */
  async function submit(event) {
    event.preventDefault();
    replace(status);
    const { user = "", password = "" } = values(form);
    await post("/api/login", { user, password }).then(onLogin, (error) => replace(status, failure(error)));
  }
  const form = h(
    "form",
    { class: "stack", submit },
    input("User", "user", { required: true, autocomplete: "username", autofocus: true }),
    input("Password", "password", { required: true, type: "password", autocomplete: "current-password" }),
    h("button", { class: "primary" }, "Log in"),
  );
  return form;
}
