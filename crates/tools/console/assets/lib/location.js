// The address bar holds the state of each view, so that a view can be reloaded, shared and gone back to.

/** @typedef {Record<string, string | number | null | undefined>} Parameters */

/** Fires `navigate` when another view is to be shown, and `refresh` when this one is to load its data again. */
export const locationEvents = new EventTarget();

/**
 * A parameter of the address; an empty one counts as missing.
 * @param {string} name
 * @returns {string | undefined}
 */
export function parameter(name) {
  return new URLSearchParams(location.search).get(name) || undefined;
}

/**
 * @template {string} Choice
 * @param {string} name
 * @param {readonly Choice[]} choices
 * @returns {Choice | undefined}
 */
export function choiceParameter(name, choices) {
  return choices.find((choice) => choice === parameter(name));
}

/**
 * @param {string} name
 * @returns {number | undefined}
 */
export function numberParameter(name) {
  return /^\d{1,15}$/.test(parameter(name) ?? "") ? Number(parameter(name)) : undefined;
}

/**
 * @param {string} path
 * @param {Parameters} parameters Those without a value are left out.
 */
export function address(path, parameters) {
  const given = Object.entries(parameters).filter(([, value]) => value != null && value !== "");
  const query = new URLSearchParams(given.map(([name, value]) => [name, String(value)])).toString();
  return query ? `${path}?${query}` : path;
}

/**
 * The current address with some parameters changed.
 * @param {Parameters} changes
 */
export function changed(changes) {
  return address(location.pathname, { ...Object.fromEntries(new URLSearchParams(location.search)), ...changes });
}

/**
 * Changes parameters without a new entry in the history.
 * @param {Parameters} changes
 */
export function remember(changes) {
  history.replaceState(null, "", changed(changes));
}

/** @param {string} url */
export function navigate(url) {
  history.pushState(null, "", url);
  locationEvents.dispatchEvent(new Event("navigate"));
}

/**
 * Loads the view's data again, and keeps its controls and the focus.
 * @param {string} [url] The same view with other parameters.
 */
export function refresh(url) {
  if (url && url !== location.pathname + location.search) history.pushState(null, "", url);
  locationEvents.dispatchEvent(new Event("refresh"));
}
