"""Examples for trying Shoal: a sample application, a demo and a multi-host lab."""
