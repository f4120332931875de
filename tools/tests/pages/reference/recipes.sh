# The recipes set up everything themselves. This file marks them as a page that needs TigerBeetle's Python client.
