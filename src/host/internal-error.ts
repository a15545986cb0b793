/** All that an HTTP client learns of an internal server error. The dashboard's page recognizes the server's response by it. */
export const INTERNAL_ERROR_TEXT = "internal error";
