"""Messages between processes, for Channels and Socket.IO."""
