package api

// PathAcknowledge takes a POST of Empty, and returns Changes. It ends the problems that damaged files of the node's
// state directory have caused.
const PathAcknowledge = "/v1/acknowledge"
