export default function double(number: number): number {
  return number * 2;
}
