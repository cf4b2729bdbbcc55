package store

// NewS3 lets tests replace the network.
var NewS3 = newS3
