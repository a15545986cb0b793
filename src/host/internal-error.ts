/**
 * The only text that an HTTP client gets for an internal server error. The dashboard's page uses it to recognize such a response.
 */
export const INTERNAL_ERROR_TEXT = "internal error";
