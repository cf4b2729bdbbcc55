/** The version of the package, which is that of the Rondo release. */
export const VERSION = "0.1.0";
