// This is the type of the module static/zone.js, which zone.go generates for each request.

declare const zone: {
  name: string;
  /** Each offset holds from its Unix time `since` until the next one. Its name is an abbreviation such as EDT. */
  offsets: {since: number; seconds: number; name: string}[];
};

export default zone;
