package netutil

// SocketMemory is the most that the kernel buffers for one connection in one direction, once a relay
// limits its connections. A container counts that memory, and the kernel would otherwise allow several megabytes.
const SocketMemory = 128 << 10
