/** The defaults, intervals and shared limits of this feature. */

// client/document-collection.ts
/** Default page size of a collection. Each document is validated, so it is about what one screen shows. */
export const COLLECTION_PAGE_ITEMS_DEFAULT = 100;
