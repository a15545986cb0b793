/** `d-engine bootstrap` creates this empty file in the data directory of a waiting replica, which removes it. */
export const BOOTSTRAP_REQUEST_FILE = "bootstrap-request";
