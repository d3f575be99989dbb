// `import "balsa-sdk/time-zones"` gives a module `Intl.DateTimeFormat`, with all time zones.
//
// The build sees the import, and puts globals/intl.ts before all libraries. So the order of imports
// does not matter, and a file with this import also loads in a browser or in Node.js.

export {};
