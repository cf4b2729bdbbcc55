"""The version of the package, which is that of the Rondo release."""

VERSION = "0.1.0"
