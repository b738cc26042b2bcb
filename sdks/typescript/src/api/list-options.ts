/** Options of a list of tasks. A search in payloads can take long without finding one. */
export interface ListOptions {
  /** Ends the list with the reason of the signal. */
  signal?: AbortSignal;
  /** After each page, receives the number of tasks that the server has examined so far. */
  onProgress?: (scanned: number) => void;
}
