/** Returns the URL of a path on the site, which may be hosted below the root of its domain. */
export const urlOf = (path) => `${import.meta.env.BASE_URL.replace(/\/$/, "")}/${path}`;
